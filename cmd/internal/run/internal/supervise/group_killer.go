package supervise

import (
	"errors"

	"golang.org/x/sys/unix"
)

// A groupGuard has the kernel kill a process group if this process is killed. That ends most of a
// command whose supervisor and reaper are killed together.
//
// The guard is a pipe with signal-driven I/O. When this process ends, the kernel closes one end
// first, and the other end signals the group.
type groupKiller struct{ ends [2]int }

// newGroupKiller returns a guard without a group.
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

// setGroup names the group to kill; 0 is none.
func (g *groupKiller) setGroup(group int) {
	_ = g.control(unix.F_SETOWN, -group) // fails only if the group has ended
}

// close ends the guard and leaves the group alone.
func (g *groupKiller) close() {
	g.setGroup(0)
	for _, fd := range g.ends {
		unix.Close(fd)
	}
}

// control calls fcntl(2) for both ends.
func (g *groupKiller) control(command, argument int) error {
	for _, fd := range g.ends {
		if _, err := unix.FcntlInt(uintptr(fd), command, argument); err != nil {
			return err
		}
	}
	return nil
}
