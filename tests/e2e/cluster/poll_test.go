package cluster

import (
	"io"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestPoll checks that poll, select and epoll all wake a lock's holder when the lock blocks a
// request from another host.
func TestPoll(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "dlmfs"}})
	startActor := func(host int, view string) *actor.Actor {
		if view == "dlmfs" {
			return actor.Start(t, c.Hosts[host].DlmfsMount)
		}
		return actor.Start(t, c.Hosts[host].LockMount)
	}
	// request starts an actor that waits for the lock of a file.
	request := func(host int, view, file string) *actor.Actor {
		a := startActor(host, view)
		a.StartCall("open w rdwr " + file)
		return a
	}

	maker := startActor(0, "lock")
	files := []string{"poll", "select", "epoll", "edge", "s1", "s2", "soon", "way", "async", "lost", "dom/l"}
	maker.MustReturn("ok", "mkdir dom")
	for _, file := range files {
		maker.MustReturn("ok", "mknod "+file)
	}
	for host := range c.Hosts {
		// Once a host sees the last file, it sees all of them.
		waitForResult(t, startActor(host, "lock"), "0", "size "+files[len(files)-1])
	}

	observer := c.Hosts[1].Shell(t)
	for _, test := range []struct{ name, wait, woken, check string }{
		{"poll", "poll f pri 60000", "[pri]", "poll f pri 0"},
		{"select", "select f pri 60000", "[pri]", "select f pri 0"},
		{"epoll", "epoll level 60000", "[f:pri]", "epoll level 0"},
		{"edge", "epoll edge 60000", "[f:pri]", "epoll edge 0"},
	} {
		t.Run(test.name, func(t *testing.T) {
			holder := startActor(0, "lock")
			holder.MustReturn("ok", "open f rdwr "+test.name, "watch level f pri", "watch edge f pri,et")
			// When a host reports a lock, it notifies the holder of all reported requests, even
			// one that has just been canceled. Avoid that extra notice by waiting for the report.
			observer.WaitUntil("ls $M/.lockfs/held | grep -qx " + test.name)
			for turn := range 2 {
				holder.MustReturn("[]", test.check)
				holder.StartCall(test.wait)
				requester := request(1+turn%2, "lock", test.name)
				if got := holder.WaitResult(); got != test.woken {
					t.Fatalf("turn %d: %s = %s, want %s", turn, test.wait, got, test.woken)
				}
				if test.name == "edge" {
					holder.MustReturn("[]", test.check)
				} else {
					holder.MustReturn(test.woken, test.check)
				}
				holder.MustReturn("blocking EX EX", "notice f")
				holder.MustReturn("EAGAIN", "notice f")
				waitForResult(t, holder, "1", "xattr "+test.name+" user.lockfs.waiters")
				requester.Kill()
				waitForResult(t, holder, "0", "xattr "+test.name+" user.lockfs.waiters")
			}
		})
	}

	// With several descriptors and waiters, each lock gets one notice per requested mode that it
	// blocks, and only after it has been granted.
	t.Run("several", func(t *testing.T) {
		holder, second := startActor(0, "lock"), startActor(1, "lock")
		holder.MustReturn("ok", "open f rdonly s1@pr", "open g rdonly s1@cr", "open h rdonly s2@pr", "open i rdonly s1@nl",
			"watch e f pri", "watch e g pri", "watch e h pri", "watch e i pri")
		second.MustReturn("ok", "open k rdonly s1@pr", "watch e k pri,et")
		first := request(2, "lock", "s1@pw")
		holder.MustReturn("[f:pri]", "epoll e 60000")
		second.MustReturn("[k:pri]", "epoll e 60000")
		request(2, "lock", "s1@pw")
		request(1, "lock", "s1@ex") // queued behind the first request; known from its host's report
		waitForResult(t, holder, "[f:pri g:pri]", "epoll e 60000")
		request(2, "lock", "s2")
		waitForResult(t, holder, "[f:pri g:pri h:pri]", "epoll e 60000")
		holder.MustReturn("blocking PR PW", "notice f")
		waitForResult(t, holder, "blocking PR EX", "notice f")
		holder.MustReturn("EAGAIN", "notice f")
		holder.MustReturn("blocking CR EX", "notice g")
		holder.MustReturn("EAGAIN", "notice g")
		holder.MustReturn("blocking PR EX", "notice h")
		holder.MustReturn("EAGAIN", "notice i")
		holder.MustReturn("ok", "close f", "close g", "close h")
		second.MustReturn("ok", "close k")
		first.MustResult("ok")
		// The new holder is notified immediately, because other requests are already waiting.
		first.MustReturn("[w:pri]", "watch e w pri", "epoll e 60000")
	})

	t.Run("how soon", func(t *testing.T) {
		for _, holder := range []int{c.Leader(), c.OtherHosts(c.Leader())[0]} {
			requester := c.OtherHosts(c.Leader())[1]
			logDelays(t, "from the open on a follower to POLLPRI on host "+harness.HostName(holder),
				clientproc.Start(t, "poll-delay", c.Hosts[holder].LockMount, c.Hosts[requester].LockMount, "soon", "50"))
		}
	})

	t.Run("unlocked", func(t *testing.T) {
		holder := startActor(0, "lock")
		holder.MustReturn("ok", "open f rdonly way", "flock f ex")
		requester := request(2, "lock", "way")
		holder.MustReturn("[pri]", "poll f pri 60000")
		holder.MustReturn("[in pri out]", "poll f in,out,pri 0")
		holder.MustReturn("ok", "flock f un")
		requester.MustResult("ok")
		holder.MustReturn("[in out]", "poll f in,out,pri 0")
		holder.MustReturn("EAGAIN", "notice f")
	})

	t.Run("asynchronous", func(t *testing.T) {
		holder, requester := startActor(0, "lock"), startActor(1, "lock")
		holder.MustReturn("ok", "open f rdwr async")
		requester.MustReturn("[]", "open w rdwr async@ex,async", "watch e w in,et", "epoll e 0")
		holder.MustReturn("[pri]", "poll f pri 60000")
		requester.StartCall("epoll e 60000")
		holder.MustReturn("ok", "close f")
		requester.MustResult("[w:in]")
		requester.MustReturn("granted EX", "notice w")
	})

	// Here the lock's own TTL expires. TestLinkDown covers session expiry.
	t.Run("lost", func(t *testing.T) {
		holder, requester := startActor(0, "lock"), startActor(1, "lock")
		holder.MustReturn("ok", "open f rdonly lost", "request f EX 300", "watch e f pri,et")
		holder.StartCall("epoll e 60000")
		if got := holder.WaitResult(); got != "[f:err,hup]" {
			t.Errorf("epoll of a lock whose TTL expired = %s, want [f:err,hup]", got)
		}
		holder.MustReturn("[err hup]", "poll f pri 0")
		// select(2) reports a descriptor with an error as readable and writable.
		holder.MustReturn("[]", "select f pri 0")
		holder.MustReturn("[in out]", "select f in,out 0")
		requester.MustReturn("ok", "open w rdwr lost")
	})

	t.Run("dlmfs", func(t *testing.T) {
		holder := startActor(0, "dlmfs")
		holder.MustReturn("[]", "open f rdwr dom/l", "watch e f in", "watch g f in,et", "epoll e 0")
		for turn := range 2 {
			holder.StartCall("epoll g 60000")
			requester := request(1+turn, "dlmfs", "dom/l")
			if got := holder.WaitResult(); got != "[f:in]" {
				t.Fatalf("epoll of a lock that blocks a request = %s, want [f:in]", got)
			}
			holder.MustReturn("[f:in]", "epoll e 0")
			requester.Kill()
			waitForResult(t, holder, "[]", "epoll e 0")
		}
	})
}

// pollDelayProgram measures how quickly a holder learns of a waiter on another host. It plays both
// roles, through DIR and OTHER-DIR, which are the same directory on two hosts. In each of N rounds,
// it locks DIR/NAME and then requests OTHER-DIR/NAME. It prints the nanoseconds from the start of
// that request until poll(2) reports POLLPRI on the holder's descriptor.
//
// Arguments: DIR OTHER-DIR NAME N
func pollDelayProgram(args []string) int {
	n := int(parseNumber(args[3]))
	return clientproc.Run(func() error {
		if n--; n < 0 {
			return io.EOF
		}
		fd, err := clientproc.Open(filepath.Join(args[0], args[2]), unix.O_RDWR)
		if err != nil {
			return err
		}

		opened := make(chan error)
		begin := time.Now()
		go func() {
			other, err := clientproc.Open(filepath.Join(args[1], args[2]), unix.O_RDWR)
			if err == nil {
				err = unix.Close(other)
			}
			opened <- err
		}()

		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}}
		for err = unix.EINTR; err == unix.EINTR; {
			_, err = unix.Poll(fds, int(limit.Milliseconds()))
		}
		took := time.Since(begin)
		if err == nil {
			_, err = ioc.TakeNotice(fd)
		}
		if err != nil {
			return err
		}

		clientproc.Print("%d", took)
		if err := unix.Close(fd); err != nil {
			return err
		}
		return <-opened
	})
}
