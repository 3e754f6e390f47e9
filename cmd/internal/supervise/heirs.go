package supervise

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/process"
)

const (
	// heirExitTime is how long FindHeirs gives a process to exit or to close the descriptor. A filter
	// such as `exec > >(ts)` ends just after its command, and is not worth a message.
	heirExitTime      = 250 * time.Millisecond
	heirCheckInterval = 5 * time.Millisecond
)

// FindHeirs returns the descendants that still have the lock's descriptor after Run. It costs nothing
// unless LeavesHeirs is set.
func (j *Job) FindHeirs() []kill.Survivor {
	if !j.LeavesHeirs {
		return nil
	}
	deadline := time.Now().Add(heirExitTime)
	for {
		heirs := slices.DeleteFunc(j.tree.Survivors(), func(s kill.Survivor) bool { return !j.mayShareLock(s.PID) })
		if len(heirs) == 0 || time.Now().After(deadline) {
			slices.SortFunc(heirs, func(a, b kill.Survivor) int { return a.PID - b.PID })
			return heirs
		}
		time.Sleep(heirCheckInterval)
	}
}

// mayShareLock reports whether a process has the lock's descriptor, or hides its descriptors from us,
// as ssh-agent(1) does.
func (j *Job) mayShareLock(pid int) bool {
	own := process.Reference{PID: uint32(os.Getpid()), FD: uint32(j.FD)}
	for file, theirs := range process.ReadReferences(uint32(pid)) {
		if own.Refers(file) && own.IsAmong(theirs) {
			return true
		}
	}
	_, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", pid, j.FD))
	return errors.Is(err, os.ErrPermission)
}
