package takeover

import (
	"testing"
	"time"
)

func TestReloadIsRefusedWithTooManyOpenFilesForSessionTTL(t *testing.T) {
	for _, c := range []struct {
		files   int
		session time.Duration
		want    string
	}{
		{500_000, 10 * time.Second, ""},
		{500_001, 10 * time.Second, "500001 files are open, and a session of 10s allows a reload with at most 500000"},
		{1 << 20, time.Minute, ""},
	} {
		if got, _ := checkOpenFiles(c.files, c.session); got != c.want {
			t.Errorf("checkOpenFiles(%d, %v) = %q, want %q", c.files, c.session, got, c.want)
		}
	}
}
