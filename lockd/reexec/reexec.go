// Package reexec runs this program again, as a helper that must survive the daemon.
//
// People kill a daemon with `kill -9 $(pidof lockfs)`. The pidof of procps and BusyBox also matches
// the link /proc/PID/exe, so another name in argv[0] does not keep a helper off that list. This
// package executes the same program through a file that has another name:
//
//   - With CAP_SYS_ADMIN, that is a detached bind mount of the executable, whose name is "/". It
//     shares its pages with the daemon.
//   - Otherwise, it is a copy in memory, which all of a daemon's helpers share.
//
// If the system forbids both, the helper runs from /proc/self/exe.
package reexec

import (
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

const ownProgram = "/proc/self/exe"

// Start is like os.StartProcess for this program.
func Start(args []string, attributes *os.ProcAttr) (*os.Process, error) {
	if process, err := os.StartProcess(aliasPath(), args, attributes); err == nil {
		return process, nil
	}
	return os.StartProcess(ownProgram, args, attributes)
}

// Exec replaces this process with a new run of this program. It returns only if that fails.
func Exec(args, environment []string) error {
	_ = unix.Exec(aliasPath(), args, environment)
	return unix.Exec(ownProgram, args, environment)
}

// SetName sets the name that process listings show for a helper, which would otherwise be "exe".
func SetName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

// Prepare does the work of the first Start in advance. A copy takes some tens of milliseconds.
func Prepare() { aliasPath() }

// aliasPath returns the path to execute. Its descriptor stays open for good.
var aliasPath = sync.OnceValue(func() string {
	// The kernel would not grant the executable's capabilities through either alias.
	if _, err := unix.Getxattr(ownProgram, "security.capability", nil); err == nil {
		return ownProgram
	}
	// The path names this process, because a child may have reused the descriptor's number by the
	// time that it calls execve(2).
	self, err := os.Readlink("/proc/self")
	if err != nil {
		return ownProgram
	}

	fd, err := unix.OpenTree(unix.AT_FDCWD, ownProgram, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		fd, err = copyToMemory()
	}
	if err != nil {
		return ownProgram
	}
	return fmt.Sprintf("/proc/%s/fd/%d", self, fd)
})

// copyToMemory returns a read-only descriptor of a copy of this program.
func copyToMemory() (int, error) {
	program, err := os.Open(ownProgram)
	if err != nil {
		return -1, err
	}
	defer program.Close()

	fd, err := unix.MemfdCreate("guard", unix.MFD_CLOEXEC)
	if err != nil {
		return -1, err
	}
	memory := os.NewFile(uintptr(fd), "guard")
	defer memory.Close()
	if _, err := io.Copy(memory, program); err != nil {
		return -1, err
	}
	return unix.Open(fmt.Sprint("/proc/self/fd/", fd), unix.O_RDONLY|unix.O_CLOEXEC, 0)
}
