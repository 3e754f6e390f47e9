// Package buildinfo names the commit that the running program was built from, as the Go tool
// recorded it.
package buildinfo

import (
	"regexp"
	"runtime/debug"
	"time"
)

// Commit is the commit that a program was built from.
type Commit struct {
	Revision   string    // hash, or the first 12 digits of it, or a tag; empty if unknown
	Time       time.Time // zero if unknown, as for a tag
	HasChanges bool      // files differed from the commit
}

// String names the commit for a person: a hash is cut to 12 digits.
func (c Commit) String() string {
	short := c.Revision
	if fullHash.MatchString(short) {
		short = short[:12]
	}
	if c.HasChanges {
		short += "+changes"
	}
	return short
}

var fullHash = regexp.MustCompile(`^[0-9a-f]{40,}$`)

// Read returns the commit of this program.
func Read() Commit {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return Commit{}
	}
	return commitOf(info)
}

// pseudoVersion matches the version that `go install` gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})(\+dirty)?$`)

// commitOf returns the commit from the settings of a build in a checkout, else from the version of
// the module.
func commitOf(info *debug.BuildInfo) (c Commit) {
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			c.Revision = s.Value
		case "vcs.time":
			c.Time, _ = time.Parse(time.RFC3339, s.Value) // the zero time if it is malformed
		case "vcs.modified":
			c.HasChanges = s.Value == "true"
		}
	}
	if c.Revision != "" {
		return c
	}
	if m := pseudoVersion.FindStringSubmatch(info.Main.Version); m != nil {
		c.Time, _ = time.Parse("20060102150405", m[1])
		c.Revision, c.HasChanges = m[2], m[3] != ""
	} else if info.Main.Version != "(devel)" {
		c.Revision = info.Main.Version
	}
	return c
}
