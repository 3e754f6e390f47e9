package buildinfo

import (
	"runtime/debug"
	"testing"
	"time"
)

func TestCommitOfEachKindOfBuild(t *testing.T) {
	const hash = "379827a0123456789abcdef0123456789abcdef0"
	at := time.Date(2026, 12, 21, 19, 40, 5, 0, time.UTC)
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: hash}, {Key: "vcs.time", Value: "2026-12-21T19:40:05Z"}, {Key: "vcs.modified", Value: "true"}}
	for _, c := range []struct {
		build   string
		version string
		set     []debug.BuildSetting
		want    Commit
		text    string
	}{
		{"in a checkout", "v0.1.1-0.20261221194005-379827a01234+dirty", checkout, Commit{hash, at, true}, "379827a01234+changes"},
		{"go install of a commit", "v0.1.1-0.20261221194005-379827a01234", nil, Commit{"379827a01234", at, false}, "379827a01234"},
		{"go install of a commit after a pre-release", "v0.2.0-rc.1.0.20261221194005-379827a01234", nil, Commit{"379827a01234", at, false}, "379827a01234"},
		{"go install of a commit without tags before it", "v0.0.0-20261221194005-379827a01234", nil, Commit{"379827a01234", at, false}, "379827a01234"},
		{"go install of a tag", "v0.10.0-alpha.12", nil, Commit{Revision: "v0.10.0-alpha.12"}, "v0.10.0-alpha.12"},
		{"without git", "(devel)", nil, Commit{}, ""},
	} {
		if got := commitOf(&debug.BuildInfo{Main: debug.Module{Version: c.version}, Settings: c.set}); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.build, got, c.want)
		} else if got.String() != c.text {
			t.Errorf("%s: %s, want %s", c.build, got, c.text)
		}
	}
}
