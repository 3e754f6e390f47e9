package supervise

import (
	"errors"

	"golang.org/x/sys/unix"
)

// A groupKiller makes the kernel kill a process group when this process dies. It ensures that most
// of the command's processes are killed even if both processes that monitor the command (the
// supervisor and the reaper) are killed together.
//
// It is a pipe with signal-driven I/O, set up to send SIGKILL to the group. When this process dies,
// the kernel closes one end first, which makes the other end send the signal.
type groupKiller struct{ ends [2]int }

// newGroupKiller returns a groupKiller that has no target group yet.
func newGroupKiller() (*groupKiller, error) {
	g := &groupKiller{}
	if err := unix.Pipe2(g.ends[:], unix.O_CLOEXEC); err != nil {
		return nil, err
	}
	if err := errors.Join(g.control(unix.F_SETSIG, int(unix.SIGKILL)), g.control(unix.F_SETFL, unix.O_ASYNC)); err != nil {
		g.close()
		return nil, err
	}
	return g, nil
}

// setGroup sets the process group to kill, or disarms g if group is 0.
func (g *groupKiller) setGroup(group int) {
	_ = g.control(unix.F_SETOWN, -group) // fails only if the group no longer exists
}

// close disarms g and closes its pipe, without killing the group.
func (g *groupKiller) close() {
	g.setGroup(0)
	for _, fd := range g.ends {
		unix.Close(fd)
	}
}

// control calls fcntl(2) on both ends of the pipe.
func (g *groupKiller) control(command, argument int) error {
	for _, fd := range g.ends {
		if _, err := unix.FcntlInt(uintptr(fd), command, argument); err != nil {
			return err
		}
	}
	return nil
}
