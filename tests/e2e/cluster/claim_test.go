package cluster

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestOnlyOneHostClaimsAJob has three hosts race to rename the same file, as workers do to claim a
// job. Exactly one must succeed, and it must be able to use the new name. Host c runs with
// --linearizable.
func TestOnlyOneHostClaimsAJob(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "posix"}, Args: func(host int, _ string) []string {
		return []string{fmt.Sprintf("--linearizable=%t", host == 2)}
	}})
	c.Hosts[0].MustRunScript(t, "mkdir $M/todo $M/doing")
	for _, job := range [][]string{
		{"file", "todo/", "doing/"}, {"file", "todo/a", "todo/b"}, {"directory", "todo/c", "doing/c"}, {"directory", "todo/d", "todo/e"},
	} {
		args := append(job, fmt.Sprint(harness.Rounds(60)), c.Hosts[0].PosixMount, c.Hosts[1].LockMount, c.Hosts[2].PosixMount)
		clientproc.Start(t, "claim", args...).MustEnd("done")
	}
}

// claimProgram checks that exactly one host wins when several race to rename the same node. It
// creates nodes numbered from N-1 down to 1, and renames each through all the mounts concurrently.
// KIND is "file" or "directory". FROM and TO are the prefixes of the old and new paths.
//
// Arguments: KIND FROM TO N MOUNT…
func claimProgram(args []string) int {
	n, mounts := parseNumber(args[3]), args[4:]
	return clientproc.Run(func() (err error) {
		if n--; n == 0 {
			return io.EOF
		}

		from, to := fmt.Sprint("/", args[1], n), fmt.Sprint("/", args[2], n)
		began := time.Now()
		if args[0] == "file" {
			err = unix.Mknod(mounts[0]+from, unix.S_IFREG|0o644, 0)
		} else {
			err = unix.Mkdir(mounts[0]+from, 0o755)
		}
		commitTime := time.Since(began)
		for _, m := range mounts {
			err = errors.Join(err, syncDirectory(m), unix.Access(m+from, unix.F_OK))
		}

		results := make(chan error)
		for _, m := range mounts {
			go func() {
				time.Sleep(effort.RandomBelow(commitTime))
				err := unix.Rename(m+from, m+to)
				if err == nil {
					err = unix.Access(m+to, unix.F_OK)
				}
				results <- err
			}()
		}

		winners := 0
		for range mounts {
			if result := <-results; result == nil {
				winners++
			} else if result != unix.ENOENT {
				err = errors.Join(err, result)
			}
		}
		if winners != 1 {
			return errors.Join(err, fmt.Errorf("%d hosts have moved %s", winners, from))
		}
		return err
	})
}

func syncDirectory(path string) error {
	fd, err := clientproc.Open(path, unix.O_RDONLY)
	if err != nil {
		return err
	}
	return errors.Join(unix.Fsync(fd), unix.Close(fd))
}
