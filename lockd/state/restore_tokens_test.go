package state

import (
	"errors"
	"math"
	"testing"
	"time"
)

func TestRestoreSkipsTokensByAge(t *testing.T) {
	for age, want := range map[time.Duration]uint64{
		math.MinInt64:   0,
		0:               0,
		time.Second / 2: 2048,
		time.Hour:       3600 * 4096,
	} {
		s := New()
		s.ResetForRestore()
		if err := s.SkipTokensForAge(age); err != nil {
			t.Fatal(err)
		}
		if got := s.View().TokenBase() - 1<<36; got != want {
			t.Errorf("grants skipped for the age %v = %d, want %d", age, got, want)
		}
	}
}

func TestLaterRestoreStartsHigherWithAnySnapshot(t *testing.T) {
	now := tokenEpoch.AddDate(2, 0, 0)
	var previous uint64
	for _, age := range []time.Duration{24 * time.Hour, time.Hour, 48 * time.Hour, 0} {
		now = now.Add(time.Minute)
		s := New()
		s.ResetForRestore()
		s.SkipTokensUntil(now.Add(-age))
		if err := s.SkipTokensForAge(age); err != nil {
			t.Fatal(err)
		}
		base := s.View().TokenBase()
		if want := previous + 60*4096; base < want {
			t.Errorf("token base for the age %v = %d, want at least %d", age, base, want)
		}
		previous = base
	}
}

func TestRestoresWithAWrongClockNeverOverflowTokens(t *testing.T) {
	s := New()
	for restores := 0; ; restores++ {
		s.ResetForRestore()
		s.SkipTokensUntil(tokenEpoch.AddDate(1000, 0, 0))
		if err := s.SkipTokensForAge(math.MaxInt64); err != nil {
			if !errors.Is(err, ErrTokensExhausted) || restores < 10 {
				t.Errorf("after %d restores: %v", restores, err)
			}
			return
		}
		if base := s.View().TokenBase(); base+1<<35 > math.MaxInt64>>TokenCountBits {
			t.Fatalf("after %d restores, the token base %d leaves too few tokens", restores, base)
		}
	}
}
