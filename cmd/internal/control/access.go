package control

import (
	"fmt"
	"os/user"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// DescribeAccess returns the mode and the owner of path, for a permission error. If path is missing
// or hidden, it describes the nearest directory above it, whose permissions are then the cause.
func DescribeAccess(path string) string {
	if IsLockFile(path) {
		path = filepath.Dir(path)
	}
	st, err := statLongPath(path)
	subject := "the file"
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		subject = "the directory"
	}
	for err != nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		subject = "the directory " + path
		st, err = statLongPath(path)
	}
	if err != nil {
		return "its mode and owner are unknown"
	}

	group := fmt.Sprint(st.Gid)
	if g, err := user.LookupGroupId(group); err == nil {
		group = g.Name
	}
	return fmt.Sprintf("%s has mode %04o and belongs to %s:%s", subject, st.Mode&0o7777, userName(fmt.Sprint(st.Uid)), group)
}
