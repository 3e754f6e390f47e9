package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestHolderSeesTheWholeFile has three hosts append to a file under its lock, while other processes
// read the file, change its attributes, rename its neighbors and watch the directory. Whichever
// system call a holder reads with, it must see all earlier appends, and no record is lost.
func TestHolderSeesTheWholeFile(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "posix"}})
	for _, view := range []string{"posix", "lock"} {
		t.Run(view, func(t *testing.T) {
			dir := "whole-" + view
			makeDirOnAllHosts(t, c, dir)
			c.Hosts[0].Shell(t).MustRun(fmt.Sprintf(`: > $M/%s/log`, dir))

			var appending, disturbing []*clientproc.Process
			for i, d := range c.Hosts {
				at := d.LockMount
				if view == "posix" {
					at = d.PosixMount
				}
				at = filepath.Join(at, dir)
				startInotify(t, at)
				appending = append(appending, clientproc.Start(t, "append", view, at, harness.HostName(i), fmt.Sprint(harness.Rounds(20))))
				disturbing = append(disturbing, clientproc.StartCommand(t, exec.Command("bash", "-c", disturbFile, at, harness.HostName(i))))
			}

			for _, p := range appending {
				p.MustEnd("done")
			}
			for _, p := range disturbing {
				p.Stop()
				p.MustEnd("stopped")
			}

			for _, d := range c.Hosts {
				got := d.RunScript(t, fmt.Sprintf(`flock -s $M/%s/log cat $M/%[1]s/log`, dir), limit).Out
				if _, err := countRecords([]byte(got)); err != nil || strings.Count(got, "\n") != 3*harness.Rounds(20) {
					t.Errorf("%s: the file has %d records, want %d; error: %v", d.Dir, strings.Count(got, "\n"), 3*harness.Rounds(20), err)
				}
			}
		})
	}
}

// disturbFile is a shell script that keeps accessing $0/log and its neighbors in ways that need no
// lock (ls, stat, chmod, touch, mv, rm), until its standard input is closed.
const disturbFile = `cd "$0" && mkdir "n$1" || exit
until read -t 0.01 || [ $? -le 128 ]; do
	ls -l . >/dev/null; stat log >/dev/null; chmod 64$((RANDOM % 2 * 4)) log; touch -a log
	: > "n$1/x"; mv "n$1" "m$1"; mv "m$1/x" "y$1"; rm "y$1"; mv "m$1" "n$1"
done; echo stopped`

// formatRecord returns the n-th record of a log.
func formatRecord(n int, host string) []byte { return fmt.Appendf(nil, "%d %s\n", n, host) }

// countRecords returns the number of records in a log. It fails if a record is malformed or out of
// sequence.
func countRecords(log []byte) (n int, err error) {
	for line := range bytes.Lines(log) {
		n++
		if _, host, _ := bytes.Cut(line, []byte{' '}); len(host) != 2 || !bytes.Equal(line, formatRecord(n, string(host[:1]))) {
			return n, fmt.Errorf("record %d is %q", n, line)
		}
	}
	return n, nil
}

// appendProgram appends N records to the file DIR/log, taking the lock for each one. Before each
// append, it checks that all ways of reading the file return the same contents.
//
// Arguments: VIEW DIR HOST N
func appendProgram(args []string) int {
	view, path, host, left := args[0], filepath.Join(args[1], "log"), args[2], int(parseNumber(args[3]))
	copies, err := openCopyTargets(args[1], host)
	if err != nil {
		clientproc.Print("%v", err)
		return 1
	}

	// In the posix view, reuse one descriptor for all records, so that a stale file size cached by
	// the kernel would show up.
	kept := -1
	if view == "posix" {
		if kept, err = clientproc.Open(path, unix.O_RDWR); err != nil {
			clientproc.Print("%v", err)
			return 1
		}
	}

	return clientproc.Run(func() (err error) {
		if left--; left < 0 {
			return io.EOF
		}
		fd := kept
		if fd < 0 {
			// Alternate between two names that both take the lock. The kernel caches a size for
			// each.
			names := []string{path, path + "@ex"}
			if fd, err = clientproc.Open(names[left%2], unix.O_RDWR); err != nil {
				return err
			}
			defer unix.Close(fd)
		} else {
			if err := unix.Flock(fd, unix.LOCK_EX); err != nil {
				return err
			}
			defer func() { err = errors.Join(err, unix.Flock(fd, unix.LOCK_UN)) }()
		}

		log, err := copies.readWithAllCalls(fd, view == "posix")
		if err != nil {
			return err
		}
		n, err := countRecords(log)
		if err != nil {
			return err
		}
		return copies.appendRecord(fd, left, log, formatRecord(n+1, host))
	})
}

// copyTargets holds the descriptors of two scratch files, into which a client copies the file under
// test. One is on the local disk. The other is in the mount, because copy_file_range(2) needs both
// files to be in the same file system.
type copyTargets struct{ local, mounted int }

func openCopyTargets(dir, host string) (c copyTargets, err error) {
	local, err := os.CreateTemp("", "lockfs-copy")
	if err != nil {
		return c, err
	}
	defer local.Close()
	if err := os.Remove(local.Name()); err != nil {
		return c, err
	}
	if c.local, err = unix.Dup(int(local.Fd())); err != nil {
		return c, err
	}
	c.mounted, err = clientproc.Open(filepath.Join(dir, "copy-"+host), unix.O_RDWR|unix.O_CREAT)
	return c, err
}

// readWithAllCalls reads a file with pread, sendfile, copy_file_range, splice and, if mapped is
// set, mmap. It returns the contents, or an error if the calls disagree on the contents or the
// size.
func (c copyTargets) readWithAllCalls(fd int, mapped bool) ([]byte, error) {
	buffer := make([]byte, 1<<18)
	n, err := unix.Pread(fd, buffer, 0)
	if err != nil {
		return nil, fmt.Errorf("pread: %w", err)
	}
	want := buffer[:n]

	// Start with the calls that rely on the kernel's cached file size. The later calls make the
	// kernel refresh the size, which would hide a stale one.
	calls := []struct {
		name string
		to   int
		copy func() (int, error)
	}{
		{"sendfile", c.local, func() (int, error) { return unix.Sendfile(c.local, fd, new(int64), len(buffer)) }},
		{"copy_file_range", c.mounted, func() (int, error) { return unix.CopyFileRange(fd, new(int64), c.mounted, nil, len(buffer), 0) }},
		{"splice", c.local, func() (int, error) { return spliceFile(fd, c.local, len(buffer)) }},
	}
	for _, call := range calls {
		if err := errors.Join(unix.Ftruncate(call.to, 0), seekTo(call.to, 0)); err != nil {
			return nil, err
		}
		copied, err := call.copy()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", call.name, err)
		}
		got := make([]byte, len(buffer))
		m, err := unix.Pread(call.to, got, 0)
		if err != nil || m != copied || !bytes.Equal(got[:m], want) {
			return nil, fmt.Errorf("%s reads %d bytes of %d, error %v: %q", call.name, m, n, err, got[:min(m, 40)])
		}
	}

	if mapped && n > 0 {
		got, err := unix.Mmap(fd, 0, n, unix.PROT_READ, unix.MAP_SHARED)
		if err != nil {
			return nil, fmt.Errorf("mmap: %w", err)
		}
		if !bytes.Equal(got, want) {
			return nil, fmt.Errorf("a mapping shows %q", got[max(n-40, 0):])
		}
		if err := unix.Munmap(got); err != nil {
			return nil, err
		}
	}

	if end, err := unix.Seek(fd, 0, unix.SEEK_END); err != nil || end != int64(n) {
		return nil, fmt.Errorf("lseek to the end leads to %d of %d, error %v", end, n, err)
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Size != int64(n) {
		return nil, fmt.Errorf("fstat returns %d of %d, error %v", st.Size, n, err)
	}
	return want, nil
}

func seekTo(fd int, at int64) error {
	_, err := unix.Seek(fd, at, unix.SEEK_SET)
	return err
}

// spliceFile copies a file through a pipe.
func spliceFile(from, to, length int) (n int, err error) {
	var pipe [2]int
	if err := unix.Pipe(pipe[:]); err != nil {
		return 0, err
	}
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])
	for at := new(int64); n < length; {
		m, err := unix.Splice(from, at, pipe[1], nil, length, 0)
		if m <= 0 || err != nil {
			return n, err
		}
		for left := int(m); left > 0; {
			out, err := unix.Splice(pipe[0], nil, to, nil, left, 0)
			if err != nil {
				return n, err
			}
			left -= int(out)
			n += int(out)
		}
	}
	return n, nil
}

// appendRecord appends a record to a file, and then checks the descriptor's offset. `way` selects
// the method: lseek and write, O_APPEND, or copy_file_range. `log` holds the file's current
// contents.
func (c copyTargets) appendRecord(fd, way int, log, record []byte) (err error) {
	end := int64(len(log) + len(record))
	switch way % 3 {
	case 0: // with lseek and write, as most programs do
		if _, err = unix.Seek(fd, 0, unix.SEEK_END); err == nil {
			_, err = unix.Write(fd, record)
		}
	case 1: // with O_APPEND, at any offset
		err = appendWithFlag(fd, record)
	case 2: // from another file
		if err = unix.Ftruncate(c.mounted, 0); err == nil {
			_, err = unix.Pwrite(c.mounted, record, 0)
		}
		if err == nil {
			_, err = unix.Seek(fd, 0, unix.SEEK_END)
		}
		if err == nil {
			_, err = unix.CopyFileRange(c.mounted, new(int64), fd, nil, len(record), 0)
		}
	}

	if err != nil {
		return fmt.Errorf("append in way %d: %w", way%3, err)
	}
	if at, err := unix.Seek(fd, 0, unix.SEEK_CUR); err != nil || at != end {
		return fmt.Errorf("after an append in way %d the descriptor is at %d of %d, error %v", way%3, at, end, err)
	}
	return nil
}

// appendWithFlag appends a record by temporarily setting O_APPEND with fcntl(2).
func appendWithFlag(fd int, record []byte) error {
	if err := seekTo(fd, 0); err != nil {
		return err
	}
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return err
	}
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags|unix.O_APPEND); err != nil {
		return err
	}
	_, err = unix.Write(fd, record)
	_, restoreErr := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
	return errors.Join(err, restoreErr)
}
