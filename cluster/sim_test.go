package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/faketime"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/simnet"
)

// simulation runs this package unmodified, with raft, raft-wal, bbolt, gRPC and serf, in simulated
// time. Only the network and the disks' timing and faults are simulated. A single driver goroutine
// controls it.
//
// A seed chooses the faults. It does not control goroutine scheduling or the libraries' timeouts,
// so a run cannot be reproduced exactly.
type simulation struct {
	t       *testing.T
	options simOptions
	random  *rand.Rand
	network *simnet.Network
	history *simHistory
	hosts   []*simHost
	dir     string
	log     *slog.Logger

	nonces     atomic.Uint64
	writePause atomic.Int64 // mean time between a daemon's writes; 0 disables writes
	isBusy     atomic.Bool  // randomly delay raft's goroutines, as a busy machine would
	lastLeader atomic.Pointer[simDaemon]
	requests   chan func() // functions for the driver to run; see ask
	goroutines sync.WaitGroup
	failed     atomic.Bool
	made       int // counter for unique directories and addresses
}

// simOptions describes a simulated cluster.
type simOptions struct {
	seed           uint64
	voters, spares int
	limits         storage.Limits
	goneAfter      time.Duration
	ttl            time.Duration // session TTL
	network, disk  time.Duration // latencies
}

// simHost is a simulated machine.
type simHost struct {
	sim         *simulation
	name        string
	id          raft.ServerID // empty until it is first seen running
	ip          string
	machine     string // its UUID; empty: unknown
	moved       string // see Config.Moved
	vote        VotePreference
	isWitness   bool
	isTransient bool // only with VoteNever
	disk        *simDisk
	daemon      *simDaemon // nil after a kill

	// The following fields were recorded when the host was last seen running.
	voters int // number of voters in its configuration
	logEnd uint64
}

// simDirVariable is the environment variable that says in which directory a simulation stores its
// files.
const simDirVariable = "LOCKFS_SIM_DIR"

// simulate runs test on a simulation that has no hosts yet. All hosts log to out.
func simulate(t *testing.T, o simOptions, out io.Writer, test func(*simulation)) {
	// Use tmpfs, because a real disk would only slow the test.
	dir, err := os.MkdirTemp(cmp.Or(os.Getenv(simDirVariable), fixture.FastTempRoot()), "lockfs-sim")
	must(t, err)
	defer os.RemoveAll(dir)
	faketime.Test(t, func(t *testing.T) {
		s := &simulation{
			t: t, options: o, random: rand.New(rand.NewPCG(o.seed, 2)), network: simnet.New(o.seed, o.network), dir: dir,
			log: newSimLogger(out), requests: make(chan func()),
		}
		s.history = newSimHistory(s.fail)
		defer s.end()
		test(s)
	})
}

func newSimLogger(out io.Writer) *slog.Logger {
	level := slog.LevelInfo
	if os.Getenv("LOCKFS_TEST_DEBUG") != "" {
		level = slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
			return slog.String(a.Key, a.Value.Time().Format("04:05.0000"))
		}
		return a
	}}))
}

// end kills all hosts and waits until their goroutines have exited.
func (s *simulation) end() {
	s.isBusy.Store(false)
	for _, h := range s.hosts {
		h.kill()
	}
	// Some library goroutines exit only at their next timeout.
	for end := time.After(time.Minute); ; {
		select {
		case request := <-s.requests:
			request()
		case <-end:
			s.goroutines.Wait()
			return
		}
	}
}

func (s *simulation) logf(format string, args ...any) {
	s.log.Info("== " + fmt.Sprintf(format, args...))
}

// fail marks the test as failed. Any goroutine may call it. The goroutine that drives the
// simulation stops at its next call to pause.
func (s *simulation) fail(format string, args ...any) {
	if !s.failed.Swap(true) {
		s.logf("FAILED: "+format, args...)
		s.t.Errorf(format, args...)
	}
}

// deschedule randomly delays the calling goroutine while isBusy is set.
func (s *simulation) deschedule() {
	if s.isBusy.Load() && effort.RandomBelow(3) == 0 {
		time.Sleep(effort.RandomBelow(10 * (s.options.network + s.options.disk)))
	}
}

// observePeriod is the longest interval between two calls to observe.
const observePeriod = 100 * time.Millisecond

// pause advances simulated time by d, while serving requests and checking the hosts.
func (s *simulation) pause(d time.Duration) {
	for end := time.Now().Add(d); ; {
		select {
		case request := <-s.requests:
			request()
		case <-time.After(min(time.Until(end), observePeriod)):
		}
		if s.observe(); s.failed.Load() {
			s.t.Fatalf("the hosts:\n%s", s.describe())
		}
		if !time.Now().Before(end) {
			return
		}
	}
}

// observe runs the safety checks on the running hosts. It also records facts about each host that
// the simulation still needs after that host goes down.
func (s *simulation) observe() {
	synctest.Wait()
	for _, h := range s.hosts {
		if n := h.node(); n != nil {
			h.id, h.voters, h.logEnd = raft.ServerID(n.id()), len(n.roster.voters()), n.replica.raft.LastIndex()
			h.daemon.checkRaft(n)
		}
	}
}

// ask runs f on the goroutine that drives the simulation, and waits for f to finish.
func (s *simulation) ask(f func()) {
	done := make(chan struct{})
	s.requests <- func() { defer close(done); f() }
	<-done
}

// within advances simulated time until the given condition is true, and returns how long that took.
// It fails the test if the time limit is exceeded.
func (s *simulation) within(limit time.Duration, what string, holds func() bool) time.Duration {
	s.t.Helper()
	began := time.Now()
	for !holds() {
		if time.Since(began) > limit {
			s.fail("stuck: not within %v: %s", limit, what)
		}
		s.pause(20 * time.Millisecond)
	}
	return time.Since(began)
}

// awaitCommit waits until the cluster acknowledges a write, and returns how long that took. Writes
// that started before the call do not count.
func (s *simulation) awaitCommit(limit time.Duration) time.Duration {
	s.t.Helper()
	return s.within(limit, "a commit", s.commits())
}

// commits returns a condition to pass to simulation.within. The condition proposes a write
// periodically, and becomes true once a write that started after this call has been acknowledged.
func (s *simulation) commits() func() bool {
	began, next := time.Now(), time.Now()
	return func() bool {
		if !time.Now().Before(next) {
			next = time.Now().Add(250 * time.Millisecond)
			for _, h := range s.hosts {
				if n := h.node(); n != nil && n.replica.isLeading() {
					h.daemon.write(n, nil)
				}
			}
		}
		_, acknowledged := s.history.progress()
		return !acknowledged.Before(began)
	}
}

// awaitCatchUp waits until the given hosts are ready, and have applied every entry that any host
// had applied before the call.
func (s *simulation) awaitCatchUp(limit time.Duration, hosts ...*simHost) time.Duration {
	s.t.Helper()
	index, _ := s.history.progress()
	return s.within(limit, fmt.Sprint(hosts, " at entry ", index), func() bool {
		return !slices.ContainsFunc(hosts, func(h *simHost) bool {
			n := h.node()
			return (n == nil || !n.IsReady() || n.replica.stateIndex() < index) && !h.isRemoved()
		})
	})
}

// leader returns the leader with the highest term, or nil.
func (s *simulation) leader() (leader *simHost) {
	var term uint64
	for _, h := range s.hosts {
		if n := h.node(); n != nil && n.replica.isLeading() && n.replica.raft.CurrentTerm() > term {
			leader, term = h, n.replica.raft.CurrentTerm()
		}
	}
	return leader
}

// otherVoters returns the voters in the given host's Raft configuration, except for that host
// itself. The host must be running.
func (s *simulation) otherVoters(of *simHost) (others []*simHost) {
	for _, h := range s.hosts {
		if h != of && slices.Contains(of.node().roster.voters(), h.id) {
			others = append(others, h)
		}
	}
	return others
}

// split cuts all links between two groups, in both directions.
func (s *simulation) split(one, other []*simHost) {
	for _, a := range one {
		for _, b := range other {
			s.network.Cut(a.ip, b.ip)
			s.network.Cut(b.ip, a.ip)
		}
	}
}

func (s *simulation) describe() string {
	var b strings.Builder
	for _, h := range s.hosts {
		trouble, _ := h.disk.condition()
		fmt.Fprintf(&b, "%s %.6s at %s, disk %q: ", h, h.id, h.ip, trouble)
		n := h.node()
		if n == nil {
			b.WriteString("down\n")
			continue
		}
		members := ""
		for _, o := range s.hosts {
			if m, is := n.roster.configuredServer(o.id); is && m.Suffrage == raft.Voter {
				members += strings.ToUpper(o.name)
			} else if is {
				members += o.name
			}
		}
		fmt.Fprintf(&b, "%v in term %d, leads %v, ready %v, members %s, log ends at %v, state at %d, read at %d, relayed %v\n",
			n.replica.raft.State(), n.replica.raft.CurrentTerm(), n.replica.isLeading(), n.IsReady(), members, n.replica.logEnd(),
			n.replica.stateIndex(), h.daemon.readIndex.Load(), n.placement.isRelayed())
	}
	return b.String()
}

func (s *simulation) newAddress() string {
	s.made++
	return fmt.Sprintf("10.0.%d.%d", s.made/250, s.made%250+1)
}

func (s *simulation) newDirectory() string {
	s.made++
	return filepath.Join(s.dir, fmt.Sprint(s.made))
}

// addHost starts a new host. The first one creates the cluster, and the others join it.
func (s *simulation) addHost() *simHost {
	h := &simHost{sim: s, name: string(rune('a' + len(s.hosts))), ip: s.newAddress(), disk: newSimDisk(s.newDirectory(), s.options.disk)}
	h.machine = "machine of " + h.name
	must(s.t, os.Mkdir(h.disk.dir, 0o700))
	s.hosts = append(s.hosts, h)
	h.start()
	return h
}

// addHosts adds hosts one at a time, and waits until as many as possible are voters.
func (s *simulation) addHosts(count int) (added []*simHost) {
	s.t.Helper()
	for range count {
		added = append(added, s.addHost())
		s.awaitCatchUp(time.Minute, added...)
	}
	s.within(time.Minute, "the votes", func() bool {
		l := s.leader()
		return l != nil && len(l.node().roster.voters()) == min(s.options.voters, len(s.hosts))
	})
	s.awaitCommit(time.Minute)
	return added
}

func (h *simHost) String() string { return h.name }

// node returns the node, or nil if none is running.
func (h *simHost) node() *Node {
	if h.daemon == nil {
		return nil
	}
	return h.daemon.node.Load()
}

// isDown reports whether the host has no running daemon.
func (h *simHost) isDown() bool { return h.daemon == nil || h.daemon.hasEnded() }

// isRemoved reports whether the cluster has removed the host.
func (h *simHost) isRemoved() bool { return h.sim.history.isRemoved(string(h.id)) }

// start starts a daemon, unless one is running.
func (h *simHost) start() {
	if !h.isDown() {
		return
	}

	s, o := h.sim, h.sim.options
	ctx, stop := context.WithCancel(context.Background())
	d := &simDaemon{
		sim: s, name: h.name, disk: h.disk, process: s.network.Start(h.ip), stop: stop, takeOver: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	d.config = Config{
		Dir: h.disk.dir, Name: h.name, Bind: h.ip + ":7420", Gossip: h.ip + ":7421", Voters: o.voters, Spares: o.spares, RelayFanout: 2,
		Vote: h.vote, Logger: slog.New(daemonLog{s.log.With("on", h.name).Handler(), d}), limits: o.limits, goneAfter: o.goneAfter,
		Witness: h.isWitness, Transient: h.isTransient && h.vote == VoteNever, isDiskFull: h.disk.isFull, Machine: h.machine, Moved: h.moved,
		AllowSecondCluster: true, // or the first host would first listen for another cluster
	}

	for _, other := range s.hosts {
		if other != h {
			d.config.Join = append(d.config.Join, other.ip+":7421")
		}
	}

	h.daemon = d
	s.goroutines.Go(func() { d.run(ctx) })
}

// daemonLog is a log handler that drops noise: all messages from killed daemons, and messages about
// the expiry of the short-lived sessions that simulated writes open.
type daemonLog struct {
	slog.Handler
	daemon *simDaemon
}

func (l daemonLog) Handle(ctx context.Context, r slog.Record) error {
	isNoise := l.daemon.isKilled.Load()
	if !isNoise && r.Message == mismatchMessage {
		l.daemon.sim.history.fail("false alarm: %s reports that its state differs", l.daemon.name)
	}
	r.Attrs(func(a slog.Attr) bool {
		isNoise = isNoise || (a.Key == "host" && strings.HasPrefix(a.Value.String(), "write"))
		return !isNoise
	})
	if isNoise {
		return nil
	}
	return l.Handler.Handle(ctx, r)
}

// kill terminates the daemon as SIGKILL would.
func (h *simHost) kill() { h.end(func(d *simDaemon) { d.process.Kill() }) }

// powerOff simulates a power failure, which may lose unsynced data.
func (h *simHost) powerOff() {
	s := h.sim
	h.end(func(*simDaemon) { s.network.PowerOff(h.ip) })
	s.network.PowerOff(h.ip)
	keepsSome := s.random.IntN(2) == 0
	must(s.t, h.disk.losePower(func() bool { return keepsSome && s.random.IntN(2) == 0 }))
}

// end terminates the host's daemon immediately, if one is running. It uses the disconnect callback
// to take the daemon off the network.
func (h *simHost) end(disconnect func(*simDaemon)) {
	h.sim.observe()
	if h.isDown() {
		return
	}

	d := h.daemon
	d.isKilled.Store(true)
	next, err := d.disk.leave(h.sim.newDirectory())
	must(h.sim.t, err)
	h.daemon, h.disk = nil, next
	disconnect(d)
	d.disk.setTrouble(diskWorks)
	d.stop()
}
