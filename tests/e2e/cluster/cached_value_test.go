package cluster

import (
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestCachedValueIsNotStale has a program cache a value for as long as the file's ctime is
// unchanged, while both hosts commit new values. Once a read on a host has returned a newer value,
// the ctime on that host must show that the cached value is stale.
func TestCachedValueIsNotStale(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	c.Hosts[0].MustRunScript(t, `echo 0 > $M/number`)
	harness.WaitUntil(t, limit, "the number is on the other host", func() (string, bool) {
		r := c.Hosts[1].RunScript(t, `cat $M/number`, 0)
		return r.Out, r.Out == "0\n"
	})

	var readers []*clientproc.Process
	for _, d := range c.Hosts {
		readers = append(readers, clientproc.Start(t, "read-cached", d.LockMount))
	}
	clientproc.WaitForMoreLines(t, 1, readers...)

	steps := harness.Rounds(60)
	for _, d := range c.Hosts {
		clientproc.Start(t, "increment", d.LockMount, fmt.Sprint(steps)).MustEnd("done")
	}

	for _, r := range readers {
		harness.WaitUntil(t, limit, "the cached number is the last one", func() (string, bool) {
			last := r.LastLine()
			return last, strings.HasPrefix(last, fmt.Sprintf("%d ", 2*steps))
		})
		r.Stop()
		r.MustEnd("stopped")
	}
}

// cachedValue caches the number stored in a file, and uses the file's ctime to detect changes.
type cachedValue struct {
	fd    int
	ctime unix.Timespec
	value int
	reads int // how often the file was read
}

// current returns the cached number, after rereading the file if its ctime has changed. It gets the
// ctime before it reads, so the cached number is at least as new as the cached ctime.
func (k *cachedValue) current() (int, error) {
	var st unix.Stat_t
	if err := unix.Fstat(k.fd, &st); err != nil {
		return 0, err
	}
	if st.Ctim == k.ctime {
		return k.value, nil
	}
	value, err := readNumberAt(k.fd)
	if err == nil {
		k.ctime, k.value = st.Ctim, value
		k.reads++
	}
	return k.value, err
}

func readNumberAt(fd int) (int, error) {
	b := make([]byte, 100)
	n, err := unix.Pread(fd, b, 0)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(b[:n])))
}

// cachedValueProgram repeatedly compares a cached copy of DIR/number with the file, and fails if
// the cache returns a stale number. It prints the number after every thousand comparisons.
//
// Arguments: DIR
func cachedValueProgram(args []string) int {
	fd, err := clientproc.Open(filepath.Join(args[0], "number"), unix.O_RDONLY)
	if err != nil {
		clientproc.Print("%v", err)
		return 1
	}

	k, n := &cachedValue{fd: fd}, 0
	return clientproc.Run(func() error {
		newest, err := readNumberAt(fd)
		if err != nil {
			return err
		}
		value, err := k.current()
		if err != nil {
			return err
		}

		if value < newest {
			return fmt.Errorf("the cached number is %d after %d was read", value, newest)
		}
		if n++; n%1000 == 0 {
			clientproc.Print("%d after %d comparisons and %d reads", value, n, k.reads)
		}
		return nil
	})
}

// incrementProgram increments the number in the file DIR/number N times.
//
// Arguments: DIR N
func incrementProgram(args []string) int {
	n := int(parseNumber(args[1]))
	return clientproc.Run(func() error {
		if n--; n < 0 {
			return io.EOF
		}
		fd, err := clientproc.Open(filepath.Join(args[0], "number"), unix.O_RDWR)
		if err != nil {
			return err
		}
		value, err := readNumberAt(fd)
		if err != nil {
			return err
		}
		if _, err := unix.Pwrite(fd, fmt.Append(nil, value+1), 0); err != nil {
			return err
		}
		return unix.Close(fd)
	})
}
