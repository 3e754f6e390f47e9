package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// inotifyWatcher is a client that prints the inotify events of a file or directory, one per line,
// as "FLAG NAME".
type inotifyWatcher struct {
	*clientproc.Process
	nextLine int // index of the first line that waitForEvents has not consumed
}

// startInotify starts watching an existing file or directory, and returns once the watch is in
// place.
func startInotify(t *testing.T, dir string) *inotifyWatcher {
	t.Helper()
	w := &inotifyWatcher{Process: clientproc.Start(t, "inotify", dir)}
	w.waitForEvents(t, "watching")
	return w
}

// waitForEvents waits for the given events in order, ignoring any others in between. The next call
// starts after the last event that matched.
func (w *inotifyWatcher) waitForEvents(t *testing.T, want ...string) {
	t.Helper()
	harness.WaitUntil(t, limit, fmt.Sprintf("%q", want), func() (string, bool) {
		lines, at := w.Lines(), w.nextLine
		for _, line := range want {
			i := slices.Index(lines[at:], line)
			if i < 0 {
				return strings.Join(lines[w.nextLine:], "\n"), false
			}
			at += i + 1
		}
		w.nextLine = at
		return "", true
	})
}

// countEvents returns how many times the given event has been reported so far.
func (w *inotifyWatcher) countEvents(event string) (n int) {
	for _, line := range w.Lines() {
		if line == event {
			n++
		}
	}
	return n
}

// inotifyFlags are the inotify(7) flags that lockfs emits, plus two that indicate lost events.
var inotifyFlags = []struct {
	flag uint32
	name string
}{
	{unix.IN_MODIFY, "MODIFY"}, {unix.IN_ATTRIB, "ATTRIB"}, {unix.IN_CREATE, "CREATE"}, {unix.IN_DELETE, "DELETE"},
	{unix.IN_MOVED_FROM, "MOVED_FROM"}, {unix.IN_MOVED_TO, "MOVED_TO"}, {unix.IN_DELETE_SELF, "DELETE_SELF"},
	{unix.IN_CLOSE_WRITE, "CLOSE_WRITE"}, {unix.IN_MOVE_SELF, "MOVE_SELF"},
	{unix.IN_Q_OVERFLOW, "OVERFLOW"}, {unix.IN_IGNORED, "IGNORED"},
}

// newInotify returns an inotify descriptor that watches a file or directory.
func newInotify(path string, flags uint32) (int, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err == nil {
		_, err = unix.InotifyAddWatch(fd, path, flags)
	}
	return fd, err
}

// waitReadable waits until a descriptor is readable or hung up. It ignores errors and
// interruptions, because the caller's next read reveals the descriptor's state.
func waitReadable(milliseconds int, fds ...int) {
	var poll []unix.PollFd
	for _, fd := range fds {
		poll = append(poll, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	}
	_, _ = unix.Poll(poll, milliseconds)
}

// inotifyProgram watches the directory given as its argument, and prints each event as "FLAG NAME".
func inotifyProgram(args []string) int {
	fd, err := newInotify(args[0], unix.IN_DONT_FOLLOW|unix.IN_ALL_EVENTS&^(unix.IN_ACCESS|unix.IN_OPEN|unix.IN_CLOSE_NOWRITE))
	if err != nil {
		clientproc.PrintError(err)
		return 1
	}

	clientproc.Print("watching")
	buf := make([]byte, 64<<10)
	return clientproc.Run(func() error {
		waitReadable(200, fd)
		n, err := unix.Read(fd, buf)
		if err == unix.EAGAIN || err == unix.EINTR {
			return nil
		}
		if err != nil {
			return err
		}
		for events := buf[:n]; len(events) >= unix.SizeofInotifyEvent; {
			size := unix.SizeofInotifyEvent + binary.NativeEndian.Uint32(events[12:])
			mask, name := binary.NativeEndian.Uint32(events[4:]), strings.TrimRight(string(events[unix.SizeofInotifyEvent:size]), "\x00")
			for _, e := range inotifyFlags {
				if mask&e.flag != 0 {
					clientproc.Print("%s %s", e.name, name)
				}
			}
			events = events[size:]
		}
		return nil
	})
}

// inotifyDelayProgram commits N values to the file DIR/f. For each one, it prints the delay in
// nanoseconds until inotify reports the commit in OTHER-DIR, which is the same directory on another
// host.
//
// Arguments: DIR OTHER-DIR N
func inotifyDelayProgram(args []string) int {
	n := int(parseNumber(args[2]))
	file, err := clientproc.Open(filepath.Join(args[0], "f"), unix.O_RDWR)
	if err != nil {
		clientproc.PrintError(err)
		return 1
	}
	watch, err := newInotify(filepath.Join(args[1], "f"), unix.IN_MODIFY)
	if err != nil {
		clientproc.PrintError(err)
		return 1
	}

	events := make([]byte, 4096)
	return clientproc.Run(func() error {
		if n--; n < 0 {
			return io.EOF
		}
		if _, err := unix.Pwrite(file, fmt.Appendf(nil, "%d\n", n), 0); err != nil {
			return err
		}
		if err := unix.Fsync(file); err != nil {
			return err
		}

		committed := time.Now()
		for {
			_, err := unix.Read(watch, events)
			switch {
			case err == nil:
				clientproc.Print("%d", time.Since(committed))
				// Without a pause, the kernel may merge the next event with this one.
				time.Sleep(10 * time.Millisecond)
				return nil
			case err != unix.EAGAIN && err != unix.EINTR:
				return err
			case time.Since(committed) > limit:
				return unix.ETIMEDOUT
			}
			waitReadable(1000, watch)
		}
	})
}

// followFileProgram follows the file given as its argument, the way programs follow their
// configuration. It adds a watch, reads and prints the file, waits for an event, and repeats.
func followFileProgram(args []string) int {
	watch, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		clientproc.PrintError(err)
		return 1
	}

	events := make([]byte, 64<<10)
	return clientproc.Run(func() error {
		const flags = unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_CLOSE_WRITE | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF
		if _, err := unix.InotifyAddWatch(watch, args[0], flags); err != nil {
			return fmt.Errorf("watch: %w", err)
		}
		text, err := os.ReadFile(args[0])
		if err != nil {
			return err
		}
		clientproc.Print("%s", strings.TrimSpace(string(text)))

		for { // no timeout: only an event or the end of the test may wake this program
			_, err := unix.Read(watch, events)
			switch {
			case err == nil:
				return nil
			case err != unix.EAGAIN && err != unix.EINTR:
				return err
			}
			waitReadable(-1, watch, 0)
			if inputClosed() {
				return io.EOF
			}
		}
	})
}

// watchReplacedProgram checks that a watch on a replaced file reports IN_DELETE_SELF. Its two
// arguments are paths of the same file on different hosts. It looks up the file through the second
// path, replaces it through the first, and only then adds a watch to the old file.
func watchReplacedProgram(args []string) int {
	there, here := args[0], args[1]
	return clientproc.Run(func() error {
		watch, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
		if err != nil {
			return err
		}
		defer unix.Close(watch)
		switch err := addLateWatch(watch, there, here); {
		case err == unix.ENOENT: // on a slow machine, the daemon has already forgotten the file; retry
			return nil
		case err != nil:
			return err
		}
		for !inputClosed() {
			waitReadable(-1, watch, 0)
			if n, _ := unix.Read(watch, make([]byte, 4096)); n > 0 {
				return io.EOF
			}
		}
		return nil
	})
}

// addLateWatch simulates a file being replaced in the middle of inotify_add_watch(2), after the
// path lookup but before the watch is added. An O_PATH descriptor, which the daemon does not see,
// holds the result of the lookup.
func addLateWatch(watch int, there, here string) error {
	if err := replaceFile(there, here); err != nil {
		return err
	}
	found, err := clientproc.Open(here, unix.O_PATH)
	if err != nil {
		return err
	}
	defer unix.Close(found)
	for range 2 { // seeing the second change proves that the first one's invalidations are done
		if err := replaceFile(there, here); err != nil {
			return err
		}
	}
	_, err = unix.InotifyAddWatch(watch, fmt.Sprintf("/proc/self/fd/%d", found), unix.IN_DELETE_SELF)
	return err
}

// replaceFile replaces a file on one host, using rename(2), and waits until a second host sees the
// new file. `there` is the file's path on the first host, and `here` is its path on the second.
func replaceFile(there, here string) error {
	var made, seen unix.Stat_t
	err := errors.Join(unix.Mknod(there+".new", unix.S_IFREG|0o644, 0), unix.Rename(there+".new", there), unix.Stat(there, &made))
	for err == nil && seen.Ino != made.Ino && !inputClosed() {
		time.Sleep(time.Millisecond)
		_ = unix.Stat(here, &seen) // the name may not exist yet
	}
	return err
}

// inputClosed reports whether the test has closed the standard input of this client.
func inputClosed() bool {
	poll := []unix.PollFd{{Fd: 0, Events: unix.POLLIN}}
	_, err := unix.Poll(poll, 0)
	return err == nil && poll[0].Revents&unix.POLLHUP != 0
}

// changeFilesProgram makes N changes in DIR, one every 30 ms. It creates, writes, renames and
// removes files whose names start with PREFIX. Finally it creates a file named PREFIX-end, and
// leaves that file in place.
//
// Arguments: DIR PREFIX N
func changeFilesProgram(args []string) int {
	dir, prefix, n := args[0], args[1], int(parseNumber(args[2]))
	next := time.Now()
	return clientproc.Run(func() error {
		time.Sleep(time.Until(next))
		next = next.Add(30 * time.Millisecond)
		if n--; n < 0 {
			if err := os.WriteFile(filepath.Join(dir, prefix+"-end"), []byte("end"), 0o644); err != nil {
				return err
			}
			return io.EOF
		}
		path := filepath.Join(dir, fmt.Sprintf("%s%d", prefix, n/4%7))
		switch n % 4 {
		case 3:
			return unix.Mknod(path, unix.S_IFREG|0o644, 0)
		case 2:
			return os.WriteFile(path, []byte("value"), 0o644)
		case 1:
			return unix.Rename(path, path+"-moved")
		default:
			return unix.Unlink(path + "-moved")
		}
	})
}
