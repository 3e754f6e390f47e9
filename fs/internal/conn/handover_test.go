package conn

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
)

// scene is the fixture for suspension tests: a mount with several clients blocked in system calls.
// Each client prints a line when its call returns.
type scene struct {
	*mounted
	interrupted *child   // waits for gate-a, and is interrupted during the suspension
	waiting     []*child // wait for the lock of file-lock, in this order
	holder      *child   // holds that lock
	poller      *child   // polls poll-a
	late        *child   // opens file-late during the suspension
}

func newScene(m *mounted) *scene {
	s := &scene{mounted: m}
	s.interrupted = m.start("open", m.dir+"/gate-a")
	m.await("open gate-a")
	s.holder = m.shell("exec 9<file-lock; flock 9; echo held; read x; exec 9<&-; echo closed")
	s.holder.says("held")
	for i := range 3 {
		s.waiting = append(s.waiting, m.shell("exec 9<file-lock; flock 9; echo locked; read x"))
		until(m.T, "it waits for the lock", func() bool { return m.loop.ParkedCount() == 2+i })
	}
	s.poller = m.start("poll", "epollet", m.dir+"/poll-a", "2")
	m.await("poll poll-a flags=1")
	return s
}

// duringSuspension runs in the middle of Suspend, as its callback. It checks that an OPEN is
// deferred while a MKNOD is still served, and then interrupts a waiting request.
func (s *scene) duringSuspension(context.Context) error {
	s.late = s.start("open", s.dir+"/file-late")
	until(s.T, "its OPEN is put aside", func() bool {
		s.loop.suspension.mu.Lock()
		defer s.loop.suspension.mu.Unlock()
		return len(s.loop.suspension.backlog) == 1
	})

	if got := s.start("mknod", s.dir+"/new").must(); got != "ok\n" {
		s.Errorf("mknod during the suspension = %q, want ok", got)
	}

	tid, _ := strconv.Atoi(strings.TrimSpace(s.interrupted.stdout.String()))
	if err := unix.Tgkill(s.interrupted.cmd.Process.Pid, tid, unix.SIGUSR1); err != nil {
		s.Error(err)
	}
	until(s.T, "the INTERRUPT is noted", func() bool {
		for _, r := range s.loop.parked.listIdle() {
			if r.Interrupted {
				return true
			}
		}
		return false
	})
	return nil
}

func init() {
	children["mknod"] = func(args []string) error {
		fmt.Println(errnoName(unix.Mknod(args[0], unix.S_IFREG|0o600, 0)))
		return nil
	}
}

// checkSilence checks that a suspended loop sends no replies, even if its handlers are woken.
func (s *scene) checkSilence() {
	s.fs.mu.Lock()
	s.fs.file("file-lock").wakeWaiters()
	s.fs.mu.Unlock()
	quiet := s.start("open", s.dir+"/file-quiet")
	time.Sleep(50 * time.Millisecond) // long enough for any reply to arrive
	for _, c := range append(s.waiting, s.interrupted, s.late, quiet) {
		if out := c.stdout.String(); !c.running() || strings.Contains(out, "opened") || strings.Contains(out, "locked") {
			s.Errorf("%s: got a reply during the suspension: %q", c.what, out)
		}
	}
	s.Cleanup(func() { quiet.must() })
}

// finish checks that all clients' calls complete as if there had been no suspension.
func (s *scene) finish() {
	if got := s.interrupted.must(); !strings.Contains(got, "opened EINTR") {
		s.Errorf("output of the interrupted open = %q, want EINTR", got)
	}
	if got := s.late.must(); !strings.Contains(got, "opened ok") {
		s.Errorf("output of the deferred open = %q, want success", got)
	}

	for i := range 2 {
		s.poller.says(fmt.Sprintf("waiting %d\n", i))
		s.fs.arm("poll-a", true)
	}
	s.poller.must()

	s.holder.stdin.Close()
	s.holder.must()
	for _, c := range s.waiting {
		c.stdin.Close()
	}
	for _, c := range s.waiting {
		if got, _ := c.wait(); got != "locked\n" {
			s.Errorf("%s: output = %q, want it to get the lock", c.what, got)
		}
	}
	if got := s.shell("stat -c %s new && echo x | cat > file-b && cat file-b").must(); got != "64\nx\n" {
		s.Errorf("stat, write and read after the suspension printed %q, want size 64 and contents x", got)
	}
}

// queue returns the clients that are waiting for the lock, in queue order. Each is represented by
// the latest line that testFS recorded for it in testFS.log.
func (s *scene) queue() []string {
	s.fs.mu.Lock()
	defer s.fs.mu.Unlock()
	waits := slices.DeleteFunc(slices.Clone(s.fs.log), func(line string) bool { return !strings.HasPrefix(line, "waits file-lock") })
	return waits[max(len(waits)-len(s.waiting), 0):]
}

func (s *scene) suspend() {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), limit)
	defer cancel()
	if err := Suspend(ctx, []*Loop{s.loop}, s.duringSuspension); err != nil {
		s.Fatal(err)
	}
}

func TestResumeAfterSuspend(t *testing.T) {
	s := newScene(serveTest(t, nil))
	s.suspend()
	s.checkSilence()
	next, _ := s.prepareNext()
	next.Abandon() // the next daemon gives up before it starts serving
	s.loop.Resume()
	s.finish()
}

// TestKilledSuccessorLeavesTheMount kills a process that has imported a mount but is not serving it
// yet, and checks that the mount still works.
func TestKilledSuccessorLeavesTheMount(t *testing.T) {
	m := serveTest(t, nil)
	identity, err := m.loop.mount.Export()
	if err != nil {
		t.Fatal(err)
	}

	successor := selfCommand("succeed")
	device, err := unix.FcntlInt(uintptr(m.loop.device.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	file := os.NewFile(uintptr(device), "fuse")
	defer file.Close()
	successor.ExtraFiles = []*os.File{file}
	c := m.run(successor, "the next daemon")
	if err := gob.NewEncoder(c.stdin).Encode(identity); err != nil {
		t.Fatal(err)
	}
	c.says("ready")

	guard := guardOf(t, c.cmd.Process.Pid)
	_ = c.cmd.Process.Kill()
	_, _ = c.wait()
	until(t, "its guard ends", func() bool { return !isRunning(guard) })
	if got := m.shell("cat file-a").must(); got != testData {
		t.Errorf("file contents after the successor was killed = %q, want the test data", got)
	}
}

func init() {
	children["succeed"] = func([]string) error {
		var h fusemount.Handover
		if err := gob.NewDecoder(os.Stdin).Decode(&h); err != nil {
			return err
		}
		if _, err := fusemount.Import(h, 3, nil); err != nil {
			return err
		}
		fmt.Println("ready")
		return unix.Pause()
	}
}

// TestSuspendFailsOnStuckRequest checks that a stuck request makes Suspend fail, and that the loop
// keeps working.
func TestSuspendFailsOnStuckRequest(t *testing.T) {
	m := serveTest(t, nil)
	gate := make(chan struct{})
	m.fs.mu.Lock()
	m.fs.mknodGate = gate
	m.fs.mu.Unlock()
	s := newScene(m)
	making := m.start("mknod", m.dir+"/slow")
	m.await("mknod slow")
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := Suspend(ctx, []*Loop{m.loop}, func(context.Context) error { return nil })
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "mknod") {
		t.Errorf("Suspend = %v, want a timeout that names the mknod request", err)
	}
	close(gate)
	making.must()
	s.suspend()
	s.loop.Resume()
	s.finish()
}

// TestHandoverKeepsWaitingRequests checks that waiting requests keep their order and eventually
// complete when a mount is handed over to a second Loop, and then to a third.
func TestHandoverKeepsWaitingRequests(t *testing.T) {
	s := newScene(serveTest(t, nil))
	s.suspend()
	s.checkSilence()
	queue := s.queue()
	s.takeOver()
	if got := s.queue(); len(queue) != 3 || !slices.Equal(got, queue) {
		t.Errorf("the lock queue was %q before the handover, but is %q after it", queue, got)
	}
	if err := Suspend(t.Context(), []*Loop{s.loop}, func(context.Context) error { return nil }); err != nil {
		t.Fatal(err)
	}
	s.takeOver()
	s.finish()
}

// prepareNext imports the mount into a new Loop, with a copy of the file system's files and
// handles.
func (s *scene) prepareNext() (*Loop, *testFS) {
	s.Helper()
	before := s.loop
	device, err := unix.FcntlInt(uintptr(before.device.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		s.Fatal(err)
	}
	identity, err := before.mount.Export()
	if err != nil {
		s.Fatal(err)
	}
	mount, err := fusemount.Import(identity, device, before.logger)
	if err != nil {
		s.Fatal(err)
	}
	fs := s.fs.copy()
	loop, err := ImportLoop(mount, fs, fs, Options{Logger: before.logger}, throughGob(s.T, before.Export()))
	if err != nil {
		s.Fatal(err)
	}
	fs.loop = loop
	return loop, fs
}

// takeOver hands the mount over to the next Loop.
func (s *scene) takeOver() {
	s.Helper()
	loop, fs := s.prepareNext()
	s.loop.Abandon()
	if err := <-s.served; err != nil {
		s.Errorf("Serve of the abandoned loop = %v, want nil", err)
	}
	if s.fs.unmounted {
		s.Error("OnUnmount was called for a mount that was handed over")
	}
	s.fs, s.loop, s.served = fs, loop, make(chan error, 1)
	go func() { s.served <- loop.Serve() }()
	<-loop.CaughtUp()
}

func throughGob[T any](t *testing.T, v T) (result T) {
	t.Helper()
	var b bytes.Buffer
	if err := errors.Join(gob.NewEncoder(&b).Encode(v), gob.NewDecoder(&b).Decode(&result)); err != nil {
		t.Fatal(err)
	}
	return result
}

// copy clones the file system for the next Loop, without its waiters.
func (t *testFS) copy() *testFS {
	next := newTestFS()
	t.mu.Lock()
	defer t.mu.Unlock()
	next.names, next.lastFh, next.counts, next.log = t.names, t.lastFh, t.counts, t.log
	for ino, f := range t.files {
		file := *f
		file.waiting = nil
		next.files[ino] = &file
	}
	for fh, h := range t.handles {
		handle := &testHandle{fh: fh, file: next.files[h.file.ino], ready: h.ready}
		handle.waiters.NotePoll(h.waiters.kh.Load(), PollScheduleNotify)
		next.handles[fh] = handle
	}
	return next
}

// TestHandoverUnderLoad checks that repeated suspensions cause no failed calls or leaked handles.
// Meanwhile, many threads open, lock and create files, and interrupt each other. Half of the
// suspensions end in a handover to a new loop.
func TestHandoverUnderLoad(t *testing.T) {
	s := &scene{mounted: serveTest(t, nil)}
	clients := []*child{
		s.start("storm", s.dir),
		s.start("closetry", s.dir+"/file-a", "1000"),
		s.start("crowd", s.dir, "20", "20"),
		s.shell("for i in $(seq 50); do stat file-$i >/dev/null && exec 3<file-$i && exec 3<&- || exit 1; done"),
	}

	rounds := 0
	for ; rounds < 100 && slices.ContainsFunc(clients, (*child).running); rounds++ {
		if err := Suspend(t.Context(), []*Loop{s.loop}, func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		if rounds%2 == 0 {
			s.loop.Resume()
		} else {
			s.takeOver()
		}
	}
	t.Logf("%d suspensions", rounds)

	for _, c := range clients {
		if got := c.must(); strings.Contains(got, "spurious") && got != "spurious 0\n" {
			t.Errorf("%s: output = %q, want no spurious try-lock failures", c.what, got)
		}
	}
	until(t, "all handles are closed", func() bool {
		s.fs.mu.Lock()
		defer s.fs.mu.Unlock()
		return len(s.fs.handles) == 0
	})
}

// TestHandshakeOfOlderKernels checks that a handover works with the short INIT request that Linux
// sends before 5.17.
func TestHandshakeOfOlderKernels(t *testing.T) {
	init := make([]byte, minInitSize)
	*header(init) = fuse.InHeader{Length: uint32(len(init)), Opcode: opInit, Unique: 2}
	for i, v := range []uint32{7, 32, 128 << 10, fuse.CAP_ASYNC_READ | fuse.CAP_BIG_WRITES | fuse.CAP_FLOCK_LOCKS | fuse.CAP_POSIX_LOCKS} {
		native.PutUint32(init[inHeaderSize+4*i:], v)
	}
	loop := func() *Loop { return newLoop(-1, 128<<10, fuse.NewDefaultRawFileSystem(), nil, Options{}) }
	first, second := loop(), loop()
	reply := make([]byte, outHeaderSize+maxOutStruct)
	n, _ := first.server.HandleRequest([][]byte{init}, [][]byte{reply})
	first.handshake.complete(reply[:n])
	agreed := first.handshake.capabilities.Load()
	if agreed&fuse.CAP_FLOCK_LOCKS == 0 {
		t.Fatalf("negotiated capabilities = %#x, want them to include CAP_FLOCK_LOCKS", agreed)
	}
	if err := second.repeatHandshake(Handover{Init: init, Capabilities: agreed}); err != nil {
		t.Error(err)
	}
}
