package guard

import (
	"log/slog"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.EnterNamespaces()
	os.Exit(m.Run())
}

const (
	ms       = time.Millisecond
	ttl      = 10_000 * ms
	leaseEnd = 9750 * ms
)

var testWatchdog = Watchdog{Device: "model", Timeout: 2000 * ms, Delay: 600 * ms}

// A rig is a guard with a fake clock and a model of a watchdog. The test talks to it as a daemon
// does, and gives it real processes to kill.
type rig struct {
	*testing.T
	guard    *guard
	listener *socket.Listener
	conn     *socket.Conn
	endings  []Termination
	now      atomic.Int64

	// Guarded by guard.mu.
	alarm  time.Duration
	device modelDevice
}

func newRig(t *testing.T) *rig {
	fixture.NeedNamespaces(t)
	dir := directoryIn(t.TempDir())
	fixture.Must(t, dir.create())
	g, err := newGuard(dir, slog.New(slog.DiscardHandler))
	fixture.Must(t, err)
	r := &rig{T: t, guard: g, device: modelDevice{timeout: testWatchdog.Timeout, resetAt: boottime.Never}}
	g.now = func() time.Duration { return time.Duration(r.now.Load()) }
	g.wakeAt = func(at time.Duration) { r.alarm = at }
	g.resetter.open = r.device.open

	r.listener, err = socket.Listen(string(dir))
	fixture.Must(t, err)
	r.connect()
	t.Cleanup(func() {
		r.conn.Close()
		r.listener.Close()
		g.update(func() {
			for _, h := range g.holders {
				g.remove(h)
			}
		})
		written := make(chan struct{})
		g.disk.add(func() { close(written) })
		<-written
		g.timer.Close()
	})
	return r
}

func (r *rig) connect() {
	var err error
	r.conn, err = Dial(r.guard.dir.dataDir())
	fixture.Must(r, err)
	fixture.Must(r, r.conn.SetDeadline(time.Now().Add(time.Minute)))
	accepted, err := r.listener.Accept()
	fixture.Must(r, err)
	go r.guard.serve(&peer{conn: accepted, outgoing: newWorker()})
}

// disconnect simulates the death of the daemon.
func (r *rig) disconnect() {
	r.conn.Close()
	r.await("the guard notices the disconnect", func() bool { return len(r.guard.peers) == 0 })
}

func (r *rig) locked(f func()) {
	r.guard.mu.Lock()
	defer r.guard.mu.Unlock()
	f()
}

func (r *rig) await(what string, holds func() bool) {
	r.Helper()
	fixture.Eventually(r, what, func() (ok bool) {
		r.locked(func() { ok = holds() })
		return ok
	})
}

func (r *rig) receive() *Response {
	var m Message
	fixture.Must(r, r.conn.Receive(&m))
	if m.Ending != nil {
		r.endings = append(r.endings, *m.Ending)
	}
	return m.Answer
}

func (r *rig) call(request Request) Response {
	fixture.Must(r, r.conn.Send(request))
	for {
		if answer := r.receive(); answer != nil {
			return *answer
		}
	}
}

func leaseUntil(end time.Duration) *Lease { return &Lease{Session: 1, End: end, TTL: ttl} }

// hold registers the holder with ID 1.
func (r *rig) hold(h HolderSpec) {
	r.Helper()
	h.ID, h.Session = 1, 1
	if answer := r.call(Request{Lease: leaseUntil(leaseEnd), Hold: &h}); answer.Refused != "" {
		r.Fatalf("the holder was refused: %s", answer.Refused)
	}
}

func (r *rig) mustEnd(want Termination) {
	r.Helper()
	for len(r.endings) == 0 {
		r.receive()
	}
	if r.endings[0] != want {
		r.Fatalf("termination = %+v, want %+v", r.endings[0], want)
	}
	r.endings = r.endings[1:]
}

// advanceTo moves the clock. It wakes the guard only at the times that the guard has asked for.
func (r *rig) advanceTo(end time.Duration) {
	for {
		var isDue bool
		r.locked(func() {
			isDue = r.alarm <= end && !r.guard.isExiting
			r.device.now = end
			if isDue {
				r.device.now = r.alarm
			}
			r.now.Store(int64(r.device.now))
			r.device.hasReset = r.device.hasReset || r.device.now >= r.device.resetAt
		})
		if !isDue {
			return
		}
		r.guard.update(func() {})
	}
}

// mustKillAt checks that the guard starts to terminate holder 1 at exactly this time.
func (r *rig) mustKillAt(at time.Duration) {
	r.Helper()
	isSpared := func() (is bool) {
		r.locked(func() { is = r.guard.holders[1] != nil && !r.guard.holders[1].isTerminating() })
		return is
	}
	r.advanceTo(at - 1)
	if !isSpared() {
		r.Fatalf("the holder was terminated before %v", at)
	}
	r.advanceTo(at)
	if isSpared() {
		r.Fatalf("the holder was not terminated at %v", at)
	}
}

func (r *rig) watchdog() (d modelDevice) {
	r.locked(func() { d = r.device })
	return d
}

func (r *rig) startProcess() *exec.Cmd {
	process := exec.Command("sleep", "600")
	fixture.Must(r, process.Start())
	r.Cleanup(func() { _ = process.Process.Kill() }) // it is usually dead
	return process
}

// wasKilled terminates a process, and reports whether the guard had killed it first.
func wasKilled(process *exec.Cmd) bool {
	_ = process.Process.Signal(syscall.SIGTERM) // it may be dead
	_ = process.Wait()                          // fails with either signal
	return process.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
}
