// Package mountinfo reads which file systems are mounted where, from /proc/self/mountinfo: see
// proc_pid_mountinfo(5). [Read] lists all mounts that this process sees, [Find] returns the mount
// that a directory belongs to.
//
// The Go API of this package has no compatibility promise.
package mountinfo

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// LockfsType is the Type of a mount of lockfs.
const LockfsType = "fuse.lockfs"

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

// Parse reads the lines of a file mountinfo. It skips a line that is too short.
func Parse(text string) (mounts []Mount) {
	for line := range strings.Lines(text) {
		// id parent major:minor root point options [tags…] - type source options
		mount, filesystem, _ := strings.Cut(line, " - ")
		fields := strings.Split(mount, " ") // a name may contain any other blank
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

// Unescape replaces each backslash with three octal digits by the byte that they stand for.
// Mountinfo and the listings of lockfs escape names this way. Any other backslash stays as it is.
func Unescape(s string) string {
	text, _ := unescape(s)
	return text
}

// UnescapeStrictly is Unescape for text that a user has given. It returns "" and false if a
// backslash has no three octal digits behind it.
func UnescapeStrictly(s string) (string, bool) {
	if text, isValid := unescape(s); isValid {
		return text, true
	}
	return "", false
}

func unescape(s string) (text string, isValid bool) {
	if !strings.Contains(s, `\`) {
		return s, true
	}
	isValid = true
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+4 <= len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		isValid = isValid && s[i] != '\\'
		b.WriteByte(s[i])
	}
	return b.String(), isValid
}
