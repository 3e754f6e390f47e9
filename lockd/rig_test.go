package lockd_test

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is a test cluster: an in-memory log and its hosts, running in a synctest bubble. h is the
// first host, and m is its connection to the log.
type rig struct {
	*testing.T
	log   *lockdtest.Log
	procs *processes
	h     *lockd.Host
	m     *lockdtest.Link
}

// bubble runs a test with one host, "host1", in a synctest bubble, where sleeping takes no real
// time.
func bubble(t *testing.T, f func(r *rig)) { bubbleWith(t, lockd.Config{}, f) }

func bubbleWith(t *testing.T, cfg lockd.Config, f func(r *rig)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		r := &rig{T: t, log: lockdtest.New(), procs: newProcesses()}
		t.Cleanup(r.log.Close)
		r.h, r.m = r.start(cfg)
		f(r)
	})
}

// start adds a host.
func (r *rig) start(cfg lockd.Config) (*lockd.Host, *lockdtest.Link) {
	r.Helper()
	if cfg.Processes == nil {
		cfg.Processes = r.procs
	}
	cfg.Now = func() int64 { return time.Now().UnixNano() }
	cfg.BootID = "boot"
	cfg.Logger = slog.New(slog.NewTextHandler(r.Output(), nil))
	h, m, err := r.log.Start(cfg)
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() { h.Close() })
	synctest.Wait()
	return h, m
}

// make creates a file, or a directory if path ends in a slash, along with any missing parents. It
// returns the inode number, and succeeds if the node already exists.
func (r *rig) make(path string) uint64 {
	r.Helper()
	ino := state.Root
	names := strings.Split(strings.Trim(path, "/"), "/")
	for i, name := range names {
		if n := r.h.View().Lookup(ino, name); n != nil {
			ino = n.Ino
			continue
		}
		res, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{
			Parent: ino, Name: []byte(name), Dir: i < len(names)-1 || strings.HasSuffix(path, "/"), Perm: 0o755,
		}}})
		if err != nil {
			r.Fatalf("make %s: %v", path, err)
		}
		ino = res.Ino
	}
	synctest.Wait() // until every host has applied it
	return ino
}

// must fails the test if err is not nil.
func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// lock acquires a lock on the first host without waiting, and fails the test on error.
func (r *rig) lock(ino uint64, mode queue.Mode, pid uint32) *lockd.Lock {
	r.Helper()
	l := new(lockd.Lock)
	if err := r.h.Lock(call(pid), l, lockd.Request{Ino: ino, Mode: mode, Flags: queue.NoQueue}); err != nil {
		r.Fatalf("lock %d %v: %v", ino, mode, err)
	}
	return l
}

// call returns a Call from the thread with ID pid. The Call's UID is 1000+pid.
func call(pid uint32) *lockd.Call { return &lockd.Call{PID: pid, UID: 1000 + pid} }

// pendingCall is an operation running in its own goroutine.
type pendingCall struct {
	r      *rig
	l      *lockd.Lock
	c      *lockd.Call
	cancel chan struct{}
	parked atomic.Int32
	err    error
	done   chan struct{}
}

// request requests a lock in a goroutine, and returns once the request has blocked or finished.
func (r *rig) request(pid uint32, req lockd.Request) *pendingCall {
	return r.callAsync(pid, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error { return r.h.Lock(c, l, req) })
}

// callAsync runs f in a goroutine, and returns once it has blocked or finished.
func (r *rig) callAsync(pid uint32, l *lockd.Lock, f func(*lockd.Call, *lockd.Lock) error) *pendingCall {
	a := &pendingCall{r: r, l: l, cancel: make(chan struct{}), done: make(chan struct{})}
	a.c = &lockd.Call{PID: pid, UID: 1000 + pid, Cancel: a.cancel, Park: func() { a.parked.Add(1) }}
	go func() {
		defer close(a.done)
		a.err = f(a.c, a.l)
	}()
	synctest.Wait()
	return a
}

// mustWait checks that the operation is still blocked, and that it called lockd.Call.Park before
// blocking.
func (a *pendingCall) mustWait() *pendingCall {
	a.r.Helper()
	synctest.Wait()
	select {
	case <-a.done:
		a.r.Fatalf("the request of process %d returned %v, want it to wait", a.c.PID, a.err)
	default:
	}
	if a.parked.Load() == 0 {
		a.r.Errorf("the request of process %d is blocked but has not parked", a.c.PID)
	}
	return a
}

// mustEnd waits for the operation to finish, and fails the test unless its error matches want.
func (a *pendingCall) mustEnd(want error) *pendingCall {
	a.r.Helper()
	select {
	case <-a.done:
	case <-time.After(time.Hour): // the host's timers keep the fake clock running forever
		a.r.Fatalf("the request of process %d is still blocked, want %v", a.c.PID, want)
	}
	if !errors.Is(a.err, want) {
		a.r.Fatalf("the request of process %d returned %v, want %v", a.c.PID, a.err, want)
	}
	return a
}

// mustBeEmpty fails the test if the first host has any lock or request left.
func (r *rig) mustBeEmpty() {
	r.Helper()
	synctest.Wait()
	if s := r.h.Status(); s.Locks != 0 || s.Waiting != 0 {
		r.Errorf("locks %d, waiting %d are left", s.Locks, s.Waiting)
		r.h.EachLockState(func(ino uint64, _, _ bool) { r.Errorf("  %+v", r.h.Locks(ino)) })
	}
}

// mode fails the test unless the lock has this mode.
func (r *rig) mode(l *lockd.Lock, want queue.Mode) {
	r.Helper()
	if got := l.Mode(); got != want {
		r.Errorf("mode %v, want %v", got, want)
	}
}

// recorder is a Listener that records its notices.
type recorder struct {
	mu   sync.Mutex
	list []notice.Notice
}

func (r *recorder) Notice(n notice.Notice) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.list = append(r.list, n)
}

// take returns and clears the recorded notices.
func (r *recorder) take() []notice.Notice {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	list := r.list
	r.list = nil
	return list
}

// kinds clears the recorded notices and returns a summary with one word per notice. Each word is
// the notice's kind, followed by a colon and the requested mode if there is one. For example, two
// notices might be summarized as "granted blocking:EX".
func (r *recorder) kinds() string {
	var words []string
	for _, n := range r.take() {
		word := n.Kind.String()
		if n.Wanted != queue.None {
			word += ":" + n.Wanted.String()
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

// processes is a fake lockd.Processes, in which tests set up threads, heirs and children.
type processes struct {
	mu     sync.Mutex
	of     map[uint32]uint32   // thread → process; a thread that is not listed is its own process
	heirs  map[uint32][]uint32 // process → processes that inherited its descriptors
	busy   map[uint32]bool     // processes with a running thread
	gone   map[uint32]bool     // threads that have exited
	strict bool                // a process is stuck only while waiting in a request or for a child
	child  map[uint32]uint32   // process → the child that it waits for
	looks  int
	asked  int    // number of IsStuck calls
	during func() // if set, called during each Owner call
}

func newProcesses() *processes {
	return &processes{of: map[uint32]uint32{}, heirs: map[uint32][]uint32{}, busy: map[uint32]bool{}, gone: map[uint32]bool{}, child: map[uint32]uint32{}}
}

func (p *processes) process(tid uint32) uint32 {
	if pid, ok := p.of[tid]; ok {
		return pid
	}
	return tid
}

func (p *processes) set(f func(p *processes)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(p)
}

func (p *processes) ReadInfo(tid uint32) (process.Info, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone[tid] {
		return process.Info{}, process.ErrGone
	}
	return process.Info{PID: tid, Tgid: p.process(tid), Comm: "comm" + string(rune('A'+tid%26)), Started: time.Duration(tid)}, nil
}

func (p *processes) Tgid(tid uint32) uint32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone[tid] {
		return 0
	}
	return p.process(tid)
}

func (p *processes) Comm(tid uint32) string {
	info, _ := p.ReadInfo(tid)
	return info.Comm
}

func (p *processes) Cmdline(uint32) string { return "cmd line" }

func (p *processes) Owner(tid uint32, _ process.File) lockd.Owner {
	p.mu.Lock()
	p.looks++
	during := p.during
	p.mu.Unlock()
	if during != nil {
		during()
	}
	return owner{p, tid}
}

type owner struct {
	p   *processes
	tid uint32
}

func (o owner) Has(d process.Descriptor) bool {
	o.p.mu.Lock()
	defer o.p.mu.Unlock()
	if d.Opener = o.p.who(d); d.Opener == 0 {
		return false
	}
	me, opener := o.p.process(o.tid), o.p.process(d.Opener)
	return me == opener || slices.Contains(o.p.heirs[opener], me)
}

func (o owner) Process() uint32 { return o.p.Tgid(o.tid) }
func (o owner) CompareWithAll() {}

func (o owner) AddFormerParents() {}
func (o owner) HasAllFiles() bool { return true }

// firstDetached is the lowest PID of the fake processes that act as detached heirs. Their Lineage
// omits the process from which they inherited their locks.
const firstDetached = 1 << 20

func (o owner) Lineage() []uint32 {
	pids := []uint32{o.Process()}
	o.p.mu.Lock()
	defer o.p.mu.Unlock()
	for parent, heirs := range o.p.heirs {
		if slices.Contains(heirs, pids[0]) && pids[0] < firstDetached {
			pids = append(pids, parent)
		}
	}
	return pids
}

func (o owner) Files() iter.Seq2[process.File, int] {
	// In these tests, every lock has the zero File.
	return func(yield func(process.File, int) bool) { yield(process.File{}, 1) }
}

// who returns a live thread that has the descriptor, or 0 if there is none.
func (p *processes) who(d process.Descriptor) uint32 {
	switch {
	case !p.gone[d.Opener]:
		return d.Opener
	case !p.gone[d.FallbackThread]:
		return d.FallbackThread
	}
	return 0
}

func (p *processes) Ancestors(tid uint32) (pids []uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for pid, child := range p.child {
		if child == p.process(tid) {
			pids = append(pids, pid)
		}
	}
	return pids
}

func (p *processes) IsStuck(q process.StuckQuery) (bool, uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked++
	for _, d := range q.Descriptors {
		opener := p.process(p.who(d))
		if q.Rule == process.OpenerOnly && !p.busy[opener] && p.stuck(opener, q.Waits) {
			continue
		}
		holders := append([]uint32{opener}, p.heirs[opener]...)
		if opener == 0 || slices.ContainsFunc(holders, func(pid uint32) bool { return p.busy[pid] || (p.strict && !p.stuck(pid, q.Waits)) }) {
			return false, 0
		}
	}
	return true, 0
}

func (p *processes) FindHeir(lost process.Descriptor, _ []process.Descriptor) uint32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, heir := range p.heirs[lost.Opener] {
		if !p.gone[heir] {
			return heir
		}
	}
	return 0
}

// stuck reports whether a single-threaded process is blocked in a request, or is waiting for a
// child that is.
func (p *processes) stuck(pid uint32, threads process.Waits) bool {
	if child := p.child[pid]; child != 0 {
		return p.stuck(child, threads)
	}
	p.mu.Unlock()
	defer p.mu.Lock()
	w := threads.WaitOf(pid)
	return w.IsStuck || len(w.Blockers) > 0
}

// ctx returns a context that times out after d.
func (r *rig) ctx(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	r.Cleanup(cancel)
	return ctx
}
