package cluster

import (
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/lockfs/lockfs/tests/actor"
	"github.com/lockfs/lockfs/tests/harness"
)

// TestDaemonKilled kills the daemon of a host whose process holds a lock. The process may work on
// until the lease ends, so the lock is not granted before. Another host gets it when the session
// has ended.
func TestDaemonKilled(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	holder, waiter := actor.Start(t, d.LockMount), actor.Start(t, other.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a", "write f old", "fsync f", "write f lost")
	token := parseNumber(holder.Call("token f"))
	waiter.StartCall("open f rdwr,creat a")
	waiter.MustWait()
	leaseEnd := earliestLeaseEnd(t, d)
	d.Kill()
	mustBeGrantedAfter(t, waiter, leaseEnd)
	waiter.MustReturn(`"old"`, "pread f 0 10")
	waiter.MustReturn("0", "xattr a user.lockfs.valid")
	if now := parseNumber(waiter.Call("token f")); now <= token {
		t.Errorf("token %d after %d", now, token)
	}
	waiter.MustReturn("ok", "pwrite f 0 new", "close f")

	t.Run("comes back", func(t *testing.T) {
		d.Start()
		c.WaitForMembers()
		holder.MustReturn("ENOTCONN", "pwrite f 0 x")
		back := actor.Start(t, d.LockMount)
		back.MustReturn("ok", "open f rdwr,creat a")
		back.MustReturn(`"new"`, "pread f 0 10")
		back.MustReturn("1", "xattr a user.lockfs.valid")
	})
}

// TestDaemonRestarts kills a daemon and starts it again at once. If a process still has a file of
// the old mount open, its locks stay until the old session ends. If there is no such process, or
// after a reboot, the locks are free at once.
func TestDaemonRestarts(t *testing.T) {
	t.Parallel()
	const hour = "1h" // time to live of a session that must end before its time
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	waiter := actor.Start(t, other.LockMount)

	t.Run("in use", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat used")
		leaseEnd := earliestLeaseEnd(t, d)
		d.Kill()
		d.Launch("--session-ttl", hour)
		waiter.StartCall("open f rdwr,creat used")
		mustBeGrantedAfter(t, waiter, leaseEnd)
		d.WaitReady(limit)
		holder.MustReturn("ENOTCONN", "pread f 0 1")
		waiter.MustReturn("ok", "close f")
		holder.Kill()
	})
	if t.Failed() {
		return
	}

	mustBeFreeAtOnce := func(t *testing.T, file, reason string) {
		t.Helper()
		before := len(d.Log())
		d.Start("--session-ttl", hour, "--log-level", "debug")
		if log := d.Log()[before:]; strings.Contains(log, "that this one may not look at") || strings.Contains(log, "(bash) may still work") {
			// Another test has copied the mounts to a namespace of its own, or its shell uses a new
			// mount with the same device number. So they may be in use.
			waiter.MustReturn("EAGAIN", "open f rdwr,nonblock,creat "+file)
			return
		}
		if log := d.Log()[before:]; !strings.Contains(log, reason) {
			t.Fatalf("the log does not say %q:\n%s", reason, log)
		}
		waitForResult(t, waiter, "ok", "open f rdwr,nonblock,creat "+file)
		waiter.MustReturn("0", "xattr "+file+" user.lockfs.valid")
		waiter.MustReturn("ok", "close f")
	}
	t.Run("not in use", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat unused", "write f one", "fsync f")
		d.Kill()
		holder.Kill()
		mustBeFreeAtOnce(t, "unused", "nobody has its mounts open")
	})
	t.Run("rebooted", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat booted", "write f one", "fsync f")
		d.Kill()
		changeBootID(t, d)
		mustBeFreeAtOnce(t, "booted", "the machine was booted since")
		holder.MustReturn("ENOTCONN", "pread f 0 1")
	})
}

// changeBootID changes the boot ID that a daemon, which must have exited, has left in its data
// directory.
func changeBootID(t *testing.T, d *harness.Daemon) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(d.Dir, "data", "lockfs.db"), 0o600, &bbolt.Options{Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	err = db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte("daemon"))
		var record map[string]any
		if err := json.Unmarshal(b.Get([]byte("mounts"))[4:], &record); err != nil {
			return err
		}
		record["boot_id"] = "another"
		text, err := json.Marshal(record)
		if err != nil {
			return err
		}
		sum := crc32.Checksum(append([]byte("daemon\x00mounts\x00"), text...), crc32.MakeTable(crc32.Castagnoli))
		return b.Put([]byte("mounts"), append(binary.LittleEndian.AppendUint32(nil, sum), text...))
	})
	if err != nil {
		t.Fatal(err)
	}
}
