package storage

import (
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestWhenADiskCountsAsSlow(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name    string
		appends []time.Duration // one right after the other
		want    []time.Duration // when it becomes slow, fast, slow and so on
	}{
		{"fast appends", []time.Duration{300 * ms, 300 * ms, 499 * ms, ms}, nil},
		{"a slow one", []time.Duration{1500 * ms}, []time.Duration{500 * ms, 61500 * ms}},
		{"a slow one after a fast one", []time.Duration{300 * ms, 600 * ms}, []time.Duration{800 * ms, 60900 * ms}},
		{"several slow ones", []time.Duration{time.Second, ms, time.Second}, []time.Duration{500 * ms, 62001 * ms}},
		{"a hang of five minutes", []time.Duration{5 * time.Minute}, []time.Duration{500 * ms, 6 * time.Minute}},
	} {
		t.Run(test.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				start := time.Now()
				var changes []time.Duration
				w := appendWatch{onChange: func() { changes = append(changes, time.Since(start)) }}
				for _, length := range test.appends {
					w.begin()
					faketime.Sleep(length)
					w.end()
				}
				if got, want := w.isSlow(), test.want != nil; got != want {
					t.Errorf("isSlow after the appends = %v, want %v", got, want)
				}

				faketime.Sleep(time.Hour)
				if w.isSlow() || !slices.Equal(changes, test.want) {
					t.Errorf("changes at %v, and isSlow = %v an hour later; want %v and false", changes, w.isSlow(), test.want)
				}
			})
		})
	}
}
