package mountinfo

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// LockfsType is the file system type of a lockfs mount.
const LockfsType = "fuse.lockfs"

// CurtainType is the file system type of the dead mount with which a daemon may cover its mount
// point while it starts.
const CurtainType = "fuse.not-ready"

// Mount is one mount that this process sees.
type Mount struct {
	ID    uint64
	Dev   uint64 // the device number of its file system
	Root  string // the mounted directory of the file system: "/", except for bind mounts
	Point string // the mount point
	Type  string // the type of the file system
}

// Read returns all mounts, in the order in which they were mounted.
func Read() ([]Mount, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	return Parse(string(text)), nil
}

// Parse parses the contents of a mountinfo file. It skips lines that are too short.
func Parse(text string) (mounts []Mount) {
	for line := range strings.Lines(text) {
		// id parent major:minor root point options [tags…] - type source options
		mount, filesystem, _ := strings.Cut(line, " - ")
		fields := strings.Split(mount, " ") // names may contain other whitespace
		if len(fields) < 6 {
			continue
		}
		id, _ := strconv.ParseUint(fields[0], 10, 64)
		major, minor, _ := strings.Cut(fields[2], ":")
		m := Mount{ID: id, Dev: unix.Mkdev(number(major), number(minor)), Root: Unescape(fields[3]), Point: Unescape(fields[4])}
		m.Type, _, _ = strings.Cut(filesystem, " ")
		mounts = append(mounts, m)
	}
	return mounts
}

func number(s string) uint32 {
	n, _ := strconv.ParseUint(s, 10, 32)
	return uint32(n)
}
