package conn

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/effort"
)

func TestStatAndRead(t *testing.T) {
	m := serveTest(t, nil)
	if got := m.shell("stat -c %s file-a && cat file-a").must(); got != "64\n"+testData {
		t.Errorf("stat and cat printed %q, want size 64 and the test data", got)
	}
	if got := m.shell("stat .go-fuse-epoll-hack 2>&1; echo x | cat > file-b; cat file-b").must(); !strings.Contains(got, "No such file") ||
		!strings.HasSuffix(got, "x\n") {
		t.Errorf("stat of go-fuse's reserved name and a write printed %q, want ENOENT and x", got)
	}
	if got := m.loop.handshake.capabilities.Load(); got&wantedCapabilities != wantedCapabilities {
		t.Errorf("negotiated capabilities = %#x, want them to include wantedCapabilities", got)
	}
}

// TestLargeTransfers checks that data arrives intact in requests and replies that are big enough to
// need the large buffers.
func TestLargeTransfers(t *testing.T) {
	m := serveTest(t, nil)
	script := "dd if=/dev/urandom of=/tmp/conn-$$ bs=1k count=257 2>/dev/null; cat /tmp/conn-$$ > file-a; cmp file-a /tmp/conn-$$ && " +
		"rm /tmp/conn-$$ && echo same"
	if got := m.shell(script).must(); got != "same\n" {
		t.Errorf("comparing the file with what was written printed %q, want same", got)
	}
	if n := m.fs.count("write"); n != 3 {
		t.Errorf("257 KiB arrived in %d writes, want 3", n)
	}
}

// TestLateNotifications checks that notifications are not written once the device has been closed,
// because its descriptor number may have been reused.
func TestLateNotifications(t *testing.T) {
	m := serveTest(t, nil)
	m.loop.Close()
	m.awaitEnd()
	if fd, _ := unix.Dup(2); fd >= 0 {
		defer unix.Close(fd)
	}
	m.loop.NotifyPoll(1)
	if err := m.loop.InvalInode(1, -1, 0); err != unix.ENODEV {
		t.Errorf("InvalInode after Close = %v, want ENODEV", err)
	}
	m.loop.Invalidations().Inode(1, 1, 0, 0)
	if !m.loop.Invalidations().Wait(1, nil, time.Second) {
		t.Error("Wait blocked on a closed invalidation queue")
	}
}

func TestParkedOpen(t *testing.T) {
	m := serveTest(t, nil)
	var parked []*child
	for i := range 8 {
		parked = append(parked, m.shell("exec 9>gate-a; echo opened"+strconv.Itoa(i)))
	}
	until(t, "all handlers are parked", func() bool { return m.loop.ParkedCount() == len(parked) })

	for range 20 {
		if got := m.shell("stat -c %s gate-a && cat gate-a && flock -n file-b true").must(); got != "64\n"+testData {
			t.Errorf("stat and cat while opens are parked printed %q, want size 64 and the test data", got)
		}
	}
	// IsAlive compares with the previous call, so it takes two calls to detect a stall.
	if first, second := m.loop.IsAlive(), m.loop.IsAlive(); !first || !second {
		t.Error("IsAlive = false for an idle loop, want true")
	}
	for _, c := range parked {
		if !c.running() {
			t.Errorf("%s: exited before the gate was opened", c.what)
		}
	}

	m.fs.open("gate-a")
	for i, c := range parked {
		if got := c.must(); got != fmt.Sprintf("opened%d\n", i) {
			t.Errorf("%s: output = %q, want the open to succeed", c.what, got)
		}
	}
	if m.loop.ParkedCount() != 0 {
		t.Errorf("%d still parked", m.loop.ParkedCount())
	}
}

// TestIsAliveDetectsStuckHandler makes a handler block without parking, as a buggy one would, and
// checks that IsAlive notices.
func TestIsAliveDetectsStuckHandler(t *testing.T) {
	m := serveTest(t, nil)
	m.fs.mu.Lock()
	c := m.shell("stat file-a")
	for m.loop.role.current.Load() == 0 {
		time.Sleep(time.Millisecond)
	}
	first, second := m.loop.IsAlive(), m.loop.IsAlive()
	m.fs.mu.Unlock()
	if !first || second {
		t.Errorf("IsAlive of a stuck loop = %v and then %v, want true and then false", first, second)
	}
	c.must()
	if !m.loop.IsAlive() {
		t.Error("IsAlive = false after the handler returned, want true")
	}
}

func init() {
	children["open"] = func(args []string) error {
		// An interrupted FUSE open(2) is not restarted, even though Go's handlers use SA_RESTART.
		caught := make(chan os.Signal, 1)
		signal.Notify(caught, unix.SIGUSR1)
		fmt.Println(lockThread())
		fd, err := unix.Open(args[0], unix.O_RDWR, 0)
		fmt.Println("opened", errnoName(err))
		if err == nil {
			unix.Close(fd)
		}
		return nil
	}
}

func TestInterrupt(t *testing.T) {
	m := serveTest(t, nil)
	c := m.start("open", m.dir+"/gate-a")
	m.await("open gate-a")
	c.says("\n")
	tid, _ := strconv.Atoi(strings.TrimSpace(c.stdout.String()))
	if err := unix.Tgkill(c.cmd.Process.Pid, tid, unix.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	m.await("interrupted gate-a")
	if got := c.must(); !strings.Contains(got, "opened EINTR") {
		t.Errorf("output of the interrupted open = %q, want EINTR", got)
	}

	c = m.shell("exec 9>gate-b")
	m.await("open gate-b")
	_ = c.cmd.Process.Kill()
	m.await("interrupted gate-b")
	if _, err := c.wait(); err == nil {
		t.Error("the killed child exited successfully")
	}

	holder := m.shell("exec 9<file-c; flock 9; echo held; read x")
	holder.says("held")
	if _, err := m.shell("flock -w 0.1 file-c true").wait(); err == nil {
		t.Error("flock -w got a lock that is held")
	}
	holder.stdin.Close()
	_, _ = holder.wait()
	m.shell("flock file-c true").must()
}

// TestInterruptStorm interrupts lock requests at the moment they are granted. Each must get exactly
// one reply, and no handles may leak.
func TestInterruptStorm(t *testing.T) {
	m := serveTest(t, nil)
	m.start("storm", m.dir).must()
	deadline := time.Now().Add(limit)
	for {
		m.fs.mu.Lock()
		left := len(m.fs.handles)
		m.fs.mu.Unlock()
		if left == 0 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d handles left", left)
		}
		time.Sleep(time.Millisecond)
	}
	t.Logf("%d interrupts were answered EAGAIN first", m.loop.interruptRetries.Load())
}

func init() {
	children["storm"] = func(args []string) error {
		caught := make(chan os.Signal, 1)
		signal.Notify(caught, unix.SIGUSR1)
		path := args[0] + "/file-storm"
		holder, err := unix.Open(path, unix.O_RDWR, 0)
		if err != nil {
			return err
		}

		tid := make(chan int)
		ask, answer := make(chan bool), make(chan error)
		go func() {
			tid <- lockThread()
			for range ask {
				fd, err := unix.Open(path, unix.O_RDWR, 0)
				if err == nil {
					err = unix.Flock(fd, unix.LOCK_EX)
					unix.Close(fd)
				}
				answer <- err
			}
		}()

		waiter := <-tid
		for i := range 400 {
			if err := unix.Flock(holder, unix.LOCK_EX); err != nil {
				return err
			}
			ask <- true
			time.Sleep(time.Duration(i%20) * 10 * time.Microsecond)
			_ = unix.Tgkill(unix.Getpid(), waiter, unix.SIGUSR1)
			if err := unix.Flock(holder, unix.LOCK_UN); err != nil {
				return err
			}
			if err := <-answer; err != nil && !errors.Is(err, unix.EINTR) {
				return err
			}
		}
		close(ask)
		return unix.Close(holder)
	}
}

// TestTryLockAfterCloseSucceeds checks that a try-lock right after a close never finds the closed
// descriptor's lock still held.
func TestTryLockAfterCloseSucceeds(t *testing.T) {
	rounds := 20000
	if effort.IsShort() {
		rounds = 2000
	}
	m := serveTest(t, nil)
	if got := m.start("closetry", m.dir+"/file-a", strconv.Itoa(rounds)).must(); got != "spurious 0\n" {
		t.Errorf("%d rounds of close and try-lock printed %q, want no spurious failures", rounds, got)
	}
}

// TestTryLockAfterConcurrentClosesSucceeds checks that a lock request never overtakes an earlier
// RELEASE. By default, the kernel holds back a RELEASE if 12 background requests are in flight, so
// the loop must raise that limit.
//
// Many threads each close a locked file and then try to lock it again. The file system stalls in
// FLUSH, as on a busy machine, to make the RELEASEs pile up.
func TestTryLockAfterConcurrentClosesSucceeds(t *testing.T) {
	m := serveTest(t, func(fs *testFS, _ *Options) { fs.stallFlush = 100 })
	if got := m.start("crowd", m.dir, "100", "40").must(); got != "spurious 0\n" {
		t.Errorf("concurrent closes and try-locks printed %q, want no spurious failures", got)
	}
}

// TestCatchUp checks that CatchUp waits for RELEASE requests, which close(2) does not wait for.
func TestCatchUp(t *testing.T) {
	m := serveTest(t, func(fs *testFS, _ *Options) { fs.slowClose = true })
	for i := range 20 {
		m.shell("exec 3<file-a 4<file-b").must()
		if !m.loop.CatchUp(m.fs.ino("file-a"), nil, time.Minute) {
			t.Fatal("CatchUp = false, want true")
		}
		if n := m.fs.count("release"); n != 2*(i+1) {
			t.Fatalf("%d RELEASE requests were handled before CatchUp returned, want %d", n, 2*(i+1))
		}
	}
	if m.loop.CatchUp(1<<40, nil, time.Minute) {
		t.Error("CatchUp = true for a file that the kernel has not cached")
	}
	file := m.fs.ino("file-a")
	m.loop.Close()
	if m.loop.CatchUp(file, nil, time.Minute) {
		t.Error("CatchUp = true after the connection has ended")
	}
}

func init() {
	children["closetry"] = func(args []string) error {
		rounds, _ := strconv.Atoi(args[1])
		lockThread()
		spurious := 0
		for range rounds {
			fd, err := openLocked(args[0])
			if errors.Is(err, unix.EWOULDBLOCK) {
				spurious++
			} else if err != nil {
				return err
			}
			unix.Close(fd)
		}
		fmt.Println("spurious", spurious)
		return nil
	}
	children["crowd"] = func(args []string) error {
		threads, _ := strconv.Atoi(args[1])
		rounds, _ := strconv.Atoi(args[2])
		var spurious atomic.Int64
		var group errgroup
		for i := range threads {
			group.Go(func() error {
				lockThread()
				for range rounds {
					fd, err := openLocked(fmt.Sprintf("%s/file-%d", args[0], i))
					if errors.Is(err, unix.EWOULDBLOCK) {
						spurious.Add(1)
					} else if err != nil {
						return err
					}
					unix.Close(fd)
				}
				return nil
			})
		}
		err := group.Wait()
		fmt.Println("spurious", spurious.Load())
		return err
	}
}

// openLocked opens a file and try-locks it. The descriptor is valid even if the error is
// EWOULDBLOCK.
func openLocked(path string) (int, error) {
	fd, err := unix.Open(path, unix.O_RDONLY, 0)
	if err != nil {
		return -1, err
	}
	return fd, unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
}

// errgroup is a WaitGroup that keeps the first error.
type errgroup struct {
	sync.WaitGroup
	once sync.Once
	err  error
}

func (g *errgroup) Go(do func() error) {
	g.WaitGroup.Go(func() {
		if err := do(); err != nil {
			g.once.Do(func() { g.err = err })
		}
	})
}

func (g *errgroup) Wait() error {
	g.WaitGroup.Wait()
	return g.err
}
