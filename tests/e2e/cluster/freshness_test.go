package cluster

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestRemoteNameChangesAreVisible checks that a name changed on one host is immediately visible on
// another, through each operation that guarantees up-to-date state. Host b runs with
// --stale-reads, so that its kernel caches absent names. Host c runs with --linearizable, which must
// remain in effect after a reload.
func TestRemoteNameChangesAreVisible(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "posix"}, Args: func(host int, _ string) []string {
		return []string{fmt.Sprintf("--stale-reads=%t", host == 1), fmt.Sprintf("--linearizable=%t", host == 2)}
	}})
	if !c.Hosts[2].TryTakeOver() {
		t.Fatal("the reload of host c failed")
	}
	for name := range freshnessCases {
		t.Run(name, func(t *testing.T) {
			here := c.Hosts[1]
			if name == "linearizable" {
				here = c.Hosts[2]
			}
			clientproc.Start(t, "names-after", name, c.Hosts[0].PosixMount, here.PosixMount, fmt.Sprint(harness.Rounds(40)), here.LockMount).MustEnd("done")
		})
	}
}

// freshnessCases lists the scenarios in which a name changed on one host must be visible on a
// second host. Each receives three paths to the same directory: "there" is on the first host,
// "here" is on the second, and "beside" is in another mount of the second. The directory contains a
// file named old, whose value is "old". The second host has cached that file, and has also cached
// that no file named new exists.
var freshnessCases = map[string]func(there, here, beside string) error{
	"mkdir": func(there, here, beside string) error {
		made := make(chan error)
		go func() { made <- unix.Mkdir(there+"/new", 0o755) }()
		// Poll until either mount finds the name. The other one may still have a negative entry for
		// it.
		for range 100 {
			if unix.Access(beside+"/new", unix.F_OK) == nil || unix.Access(here+"/new", unix.F_OK) == nil {
				break
			}
		}
		var seen error
		if unix.Mkdir(here+"/new", 0o755) == unix.EEXIST {
			seen = unix.Access(beside+"/new", unix.F_OK)
		}
		if err := <-made; err != unix.EEXIST {
			return errors.Join(err, seen)
		}
		return seen
	},
	"rename": func(there, here, _ string) error {
		made := make(chan error)
		go func() { made <- unix.Mkdir(there+"/new", 0o755) }()
		var seen error
		if unix.Renameat2(unix.AT_FDCWD, here+"/old", unix.AT_FDCWD, here+"/new", unix.RENAME_NOREPLACE) == unix.EEXIST {
			seen = unix.Access(here+"/new", unix.F_OK)
		}
		if err := <-made; err != unix.EEXIST {
			return errors.Join(err, seen)
		}
		return seen
	},
	"rmdir": func(there, here, _ string) error {
		if err := unix.Rename(there+"/old", there+"/new"); err != nil {
			return err
		}
		if err := unix.Rmdir(here); err != unix.ENOTEMPTY {
			return fmt.Errorf("rmdir: %v", err)
		}
		return checkMoved(here)
	},
	"fsync": func(there, here, _ string) error {
		dir, err := clientproc.Open(here, unix.O_RDONLY)
		if err != nil {
			return err
		}
		defer unix.Close(dir)
		return errors.Join(unix.Rename(there+"/old", there+"/new"), unix.Fsync(dir), checkMoved(here))
	},
	"linearizable": func(there, here, _ string) error {
		return errors.Join(unix.Rename(there+"/old", there+"/new"), checkMoved(here))
	},
	"O_SYNC": func(there, here, _ string) error {
		if err := errors.Join(os.WriteFile(there+"/new", []byte("new"), 0o644), unix.Rename(there+"/new", there+"/old")); err != nil {
			return err
		}
		fd, err := clientproc.Open(here+"/old", unix.O_RDONLY|unix.O_SYNC)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		value := make([]byte, 3)
		if _, err := unix.Read(fd, value); err != nil || string(value) != "new" {
			return fmt.Errorf("read %q: %v", value, err)
		}
		return nil
	},
}

// checkMoved checks that dir/new exists and dir/old does not.
func checkMoved(dir string) error {
	var st unix.Stat_t
	if newErr, oldErr := unix.Stat(dir+"/new", &st), unix.Stat(dir+"/old", &st); newErr != nil || oldErr != unix.ENOENT {
		return fmt.Errorf("the new name: %v; the old name: %v", newErr, oldErr)
	}
	return nil
}

// namesAfterProgram checks that one host sees the changes that another host makes to a directory.
//
// Arguments: CASE THERE HERE N BESIDE
//
// CASE names a scenario in freshnessCases, which is run N times. The change is made through the
// mount THERE. HERE and BESIDE are two mounts on the observing host.
func namesAfterProgram(args []string) int {
	n := int(parseNumber(args[3]))
	return clientproc.Run(func() error {
		if n--; n < 0 {
			return io.EOF
		}
		there, here := fmt.Sprintf("%s/%s%d", args[1], args[0], n), fmt.Sprintf("%s/%s%d", args[2], args[0], n)
		if err := errors.Join(unix.Mkdir(there, 0o755), os.WriteFile(there+"/old", []byte("old"), 0o644)); err != nil {
			return err
		}

		// Fill the second host's kernel cache with both names.
		root, err := clientproc.Open(args[2], unix.O_RDONLY)
		if err != nil {
			return err
		}
		defer unix.Close(root)
		var st unix.Stat_t
		if err := errors.Join(unix.Fsync(root), unix.Stat(here+"/old", &st)); err != nil {
			return err
		}
		if err := unix.Stat(here+"/new", &st); err != unix.ENOENT {
			return fmt.Errorf("stat of an absent name: %v", err)
		}
		return freshnessCases[args[0]](there, here, fmt.Sprintf("%s/%s%d", args[4], args[0], n))
	})
}

// TestLinearizableReadsWriteNothing checks that linearizable reads add no log entries, whether they
// are made on the leader, on a follower, or on a host that follows a relay and has been reloaded.
// The test tolerates a few entries, which come from renewals and cached locks.
func TestLinearizableReadsWriteNothing(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 4, Voters: 3, Args: func(int, string) []string {
		return []string{"--spares", "0", "--linearizable"}
	}})
	c.Hosts[0].MustRunScript(t, `mkdir -p $M/a/b && echo value >$M/a/b/c`)
	const rounds = 40
	read := fmt.Sprintf(`for i in $(seq %d); do test $(<$M/a/b/c) = value && sync $M || exit; done`, rounds)
	c.Hosts[3].TakeOver()
	for host, d := range c.Hosts {
		d.MustRunScript(t, read) // establishes the connection to the leader
		before, _ := strconv.Atoi(d.Status()["index"])
		d.MustRunScript(t, read)
		if after, _ := strconv.Atoi(d.Status()["index"]); before == 0 || after-before >= rounds/2 {
			t.Errorf("host %d: the log has grown from %d to %d entries", host, before, after)
		}
	}
}
