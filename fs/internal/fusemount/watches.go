package fusemount

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Watches lists the inotify(7) watches that processes have on a mount.
//
// The kernel ends a watch with IN_UNMOUNT only when the last reference to its file system is gone.
// One working directory, or a copy of the mount in a container, delays that forever, and the watcher
// would take the silence for a file that does not change. So we end such watches ourselves, through
// a copy of the watcher's descriptor. That needs permission to trace the watcher. It sends IN_IGNORED,
// which must be a watch's last event, because libraries then forget the watch.
type Watches []watch

type watch struct {
	pid, fd int // the inotify instance
	wd      int
	device  uint32 // the minor number of the watched file system, or 0 if it is not an anonymous one
}

// watchSearchTime limits the search of /proc, which can take long on a large machine.
const watchSearchTime = 2 * time.Second

// FindWatches returns the watches on the mount. Call it before the connection ends, because the
// kernel then gives the device number to the next mount.
func (m *Mount) FindWatches() Watches {
	if m.isUnmounted.Load() {
		return nil
	}
	return findWatches(m.connection)
}

func findWatches(device uint32) (found Watches) {
	if device == 0 {
		return nil
	}
	processes, _ := os.ReadDir("/proc") // on error, the watchers stay uninformed
	results := make(chan Watches, len(processes))
	go func() { // a process that is stuck in execve(2) blocks the search
		defer close(results)
		for _, p := range processes {
			if pid, err := strconv.Atoi(p.Name()); err == nil {
				results <- watchesOfProcess(pid)
			}
		}
	}()

	for timeout := time.After(watchSearchTime); ; {
		select {
		case watches, ok := <-results:
			if !ok {
				return found
			}
			found = append(found, slices.DeleteFunc(watches, func(w watch) bool { return w.device != device })...)
		case <-timeout:
			return found
		}
	}
}

func watchesOfProcess(pid int) (watches Watches) {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, _ := os.ReadDir(dir) // fails if the process has exited, or belongs to another user
	for _, e := range entries {
		if target, _ := os.Readlink(filepath.Join(dir, e.Name())); target == "anon_inode:inotify" {
			fd, _ := strconv.Atoi(e.Name())
			watches = append(watches, watchesOfInstance(pid, fd)...)
		}
	}
	return watches
}

// watchesOfInstance returns an inotify instance's watches on all file systems.
func watchesOfInstance(pid, fd int) (watches Watches) {
	const minorBits = 20 // in the kernel's own encoding of a device number
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", pid, fd))
	for line := range strings.Lines(string(text)) {
		w := watch{pid: pid, fd: fd}
		var ino uint64
		if _, err := fmt.Sscanf(line, "inotify wd:%x ino:%x sdev:%x", &w.wd, &ino, &w.device); err != nil {
			continue
		}
		if w.device>>minorBits != 0 {
			w.device = 0
		}
		watches = append(watches, w)
	}
	return watches
}

// End ends the watches that the unmount has left behind. Call it after the connection has ended.
func (ws Watches) End() {
	for len(ws) > 0 {
		first := ws[0]
		n := slices.IndexFunc(ws, func(w watch) bool { return w.pid != first.pid || w.fd != first.fd })
		if n < 0 {
			n = len(ws)
		}
		ws[:n].endInOneInstance()
		ws = ws[n:]
	}
}

func (ws Watches) endInOneInstance() {
	pid, fd := ws[0].pid, ws[0].fd
	instance, err := copyDescriptor(pid, fd)
	if err != nil {
		return
	}
	defer unix.Close(instance)

	// Ask the copy, because the process may have reused its descriptor's number.
	wanted := make(map[int]uint32, len(ws))
	for _, w := range ws {
		wanted[w.wd] = w.device
	}
	for _, w := range watchesOfInstance(os.Getpid(), instance) {
		if w.device != 0 && wanted[w.wd] == w.device {
			_, _ = unix.InotifyRmWatch(instance, uint32(w.wd)) // fails if the watch has just ended
		}
	}
}

func copyDescriptor(pid, fd int) (int, error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(process)
	return unix.PidfdGetfd(process, fd, 0)
}
