package process

import "testing"

func TestLongJobNameEndsWithAnEllipsis(t *testing.T) {
	for name, want := range map[string]string{
		"fourteen-bytes": "fourteen-bytes", "nightly-backup.sh": "nightly-bac…", "夜間のバックアップ": "夜間の…",
	} {
		if got := shortenJob(name); got != want {
			t.Errorf("shortenJob(%q) = %q, want %q", name, got, want)
		}
	}
}
