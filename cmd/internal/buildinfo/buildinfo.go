// Package buildinfo reports which commit the running binary was built from, as recorded by the Go
// toolchain.
package buildinfo

import (
	"regexp"
	"runtime/debug"
	"time"
)

// Commit is the commit that a program was built from.
type Commit struct {
	Revision   string    // full or 12-digit hash, or a tag; empty if unknown
	Time       time.Time // zero if unknown, as for a tag
	HasChanges bool      // the working tree had uncommitted changes
}

// String returns the revision for display, with a hash shortened to 12 digits.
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

// Read returns the commit that this binary was built from, or a zero Commit if it is unknown.
func Read() Commit {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return Commit{}
	}
	return commitOf(info)
}

// pseudoVersion matches the module version that Go assigns to an untagged commit.
var pseudoVersion = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})(\+dirty)?$`)

// commitOf returns the commit from which the program was built. It uses the VCS information that Go
// records when it builds in a checkout, and falls back to the module version.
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
