package sim

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

const (
	ms     = int64(time.Millisecond)
	second = int64(time.Second)
)

// maxDrift is the fraction by which a host's clock may be faster or slower than real time.
const maxDrift = 0.01

// sim is one run of the simulation. Time is in nanoseconds; each host sees it through its own
// clock.
type sim struct {
	seed uint64
	rng  *rand.Rand
	// versions is the random source for choosing the hosts' versions. It is separate from rng so
	// that those choices do not perturb the rest of the run.
	versions  *rand.Rand
	now       int64
	events    agenda
	serial    uint64
	verbose   bool
	trace     [300]string
	traceNext int
	counts

	cfg               config
	hosts             []*host
	raft              *raft
	tokens            map[uint64]grantedToken
	counters          map[uint64]*commitCounter // by inode number
	cycles            map[uint64]suspectedCycle // by suspicion
	victims           map[state.ReportKey]bool
	writers           []*writer               // of fenced locks; some may be dead
	jobs              []*job                  // indexed by key - 1
	holdsLeft         map[time.Duration]int64 // when each hold first became an orphan, by its duration
	draining          bool
	entriesSinceCheck int  // entries since the last check of the host locks
	grantsSinceCheck  bool // a lock was granted since the last check
	procCount         int
	idleSince         int64 // see checkProgress
}

// config holds the parameters of a run, which are derived from the seed.
type config struct {
	isOrderly              bool // see makeOrderly
	hosts, procs, files    int
	voters                 int     // the first this many hosts are voters
	slow                   float64 // rate per second at which a relay becomes slow
	length                 int64
	loss, duplicate, delay float64 // probabilities for a message
	// These are the rates, per second, of host crashes, network partitions and daemon pauses (as
	// with SIGSTOP).
	crash, cut, pause float64
	// These are fault rates, in occurrences per second. With holdLog, a host temporarily stops
	// applying entries. With depose, the leader is deposed.
	holdLog, depose float64
	takeOver        float64 // rate per second at which a host's daemon is reloaded
	// These are two probabilities:
	//
	//   - snapshot: a host catches up from a snapshot.
	//   - memory: a crashed host loses its log, and restarts from its last snapshot.
	snapshot, memory float64
	stepInterval     int64   // mean time between two steps of a process
	nestedLocks      float64 // probability that a process requests a further lock
	nameChanges      float64 // probability that a step changes names
	// probability that a process sleeps for a second between two steps, holding its locks
	sleep          float64
	idleMax        int
	cohort         int
	waitLimit      int64 // mean time for which a process waits
	reportInterval int64 // interval between reports of a host

	hasLockDelay   bool                 // /slow exists for certain
	corruptRenewal func(*statepb.Renew) // a deliberate bug in the leaders; nil: none
}

// event is a function that runs at a given time. Events with the same time run in the order in
// which they were scheduled.
type event struct {
	at     int64
	serial uint64
	run    func()
}

type agenda []event

func (q agenda) Len() int { return len(q) }
func (q agenda) Less(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].serial < q[j].serial)
}
func (q agenda) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *agenda) Push(x any)   { *q = append(*q, x.(event)) }
func (q *agenda) Pop() any {
	old := *q
	e := old[len(old)-1]
	old[len(old)-1] = event{}
	*q = old[:len(old)-1]
	return e
}

func newSim(seed uint64) *sim {
	s := &sim{seed: seed, rng: rand.New(rand.NewPCG(seed, 20)), versions: rand.New(rand.NewPCG(seed, 21)),
		tokens: map[uint64]grantedToken{}, counters: map[uint64]*commitCounter{},
		cycles: map[uint64]suspectedCycle{}, victims: map[state.ReportKey]bool{}, holdsLeft: map[time.Duration]int64{}}
	pick := func(of ...float64) float64 { return of[s.rng.IntN(len(of))] }
	s.cfg = config{
		hosts: 1 + s.rng.IntN(5), procs: 1 + s.rng.IntN(5), files: 1 + s.rng.IntN(8),
		length: (2 + s.rng.Int64N(5)) * second,
		loss:   pick(0, 0, 0.02, 0.2), duplicate: pick(0, 0.02, 0.2), delay: pick(0, 0.02, 0.2),
		crash: pick(0, 0, 0.1, 0.5), cut: pick(0, 0, 0.1, 0.5), pause: pick(0, 0, 0.1, 0.5), holdLog: pick(0, 0, 0.1, 0.3),
		depose: pick(0, 0, 0.1, 0.5), snapshot: pick(0, 0.5, 1), memory: pick(0, 0.5),
		stepInterval: int64(pick(0.3, 2, 10, 40) * float64(ms)), nestedLocks: pick(0, 0.2, 0.5), nameChanges: pick(0, 0, 0.02, 0.1),
		sleep: pick(0, 0, 0.01, 0.1), idleMax: int(pick(1, 4, 1000)), cohort: int(pick(-1, 1, 8)),
		waitLimit: int64(pick(300, 2000) * float64(ms)), reportInterval: int64(pick(10, 50) * float64(ms)),
		takeOver: pick(0, 0.5, 5),
	}
	s.cfg.voters = s.cfg.hosts
	if seed%3 == 1 {
		s.cfg.hosts, s.cfg.voters, s.cfg.procs = 4+s.rng.IntN(4), int(pick(1, 1, 2, 3)), min(s.cfg.procs, 2)
		s.cfg.slow = pick(0, 0.2, 0.5)
	}
	return s
}

// schedule runs a callback after a delay of d in simulated time.
func (s *sim) schedule(d int64, do func()) {
	s.serial++
	heap.Push(&s.events, event{s.now + max(d, 0), s.serial, do})
}

// randomTime returns an exponentially distributed random duration with the given mean.
func (s *sim) randomTime(mean int64) int64 { return int64(s.rng.ExpFloat64() * float64(mean)) }

func (s *sim) chance(p float64) bool { return s.rng.Float64() < p }

// run creates the tree and runs the hosts while injecting faults. It then stops the faults and new
// requests, lets the cluster settle, and checks the final state.
func (s *sim) run() {
	s.raft = newRaft(s)
	s.makeTree()
	for i := range s.cfg.hosts {
		h := &host{s: s, name: fmt.Sprintf("h%d", i+1), state: s.withSteps(state.New()), id: i}
		h.lastSnapshot = h.state.View()
		h.rate = 1 + (s.rng.Float64()-0.5)*2*maxDrift
		h.ttl = []int64{second, 2 * second, 3 * second}[s.rng.IntN(3)]
		h.offset = s.rng.Int64N(100 * second)
		s.hosts = append(s.hosts, h)
		h.chooseProgram()
		h.start()
		h.scheduleFaults()
	}

	s.raft.heartbeat()
	s.scheduleDepositions()
	s.runUntil(s.cfg.length)

	s.startDraining()
	s.runUntilQuiet(25 * second)
	s.checkNoWaits()
	s.checkFinalState()
}

// runUntil runs events until the given time, and checks the invariants after each one.
func (s *sim) runUntil(end int64) {
	for len(s.events) > 0 && s.events[0].at <= end {
		e := heap.Pop(&s.events).(event)
		s.now = e.at
		e.run()
		s.Events++
		s.checkStep()
	}
	s.now = end
}

// runUntilQuiet runs events until no process waits, or for at most the given time.
func (s *sim) runUntilQuiet(atMost int64) {
	for end := s.now + atMost; s.now < end && !s.isQuiet(); {
		s.runUntil(s.now + 50*ms)
	}
}

// makeTree creates the initial files and directories, using a temporary session.
func (s *sim) makeTree() {
	open := &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "planter", Nonce: 1}}}
	opened := s.raft.commitCommand(open)
	id := opened[len(opened)-1].Session

	var seq uint64
	do := func(cmd *statepb.Command) uint64 {
		seq++
		cmd.Session, cmd.Seq = id, seq
		changes := s.raft.commitCommand(cmd)
		done := changes[len(changes)-1]
		if done.Code != state.OK {
			s.failf("creating the initial tree: %v", done.Code)
		}
		return done.Ino
	}
	mk := func(parent uint64, name string, dir bool) uint64 {
		return do(&statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{Parent: parent, Name: []byte(name), Dir: dir}}})
	}
	xattr := func(ino uint64, name, value string) {
		do(&statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{Ino: ino, Name: []byte(name), Value: []byte(value)}}})
	}

	dirs := []uint64{state.Root, mk(state.Root, "a", true)}
	dirs = append(dirs, mk(dirs[1], "b", true))
	if s.seed%4 == 0 {
		xattr(dirs[2], state.XattrSlots, "3")
	}
	for i := range s.cfg.files {
		mk(dirs[s.rng.IntN(len(dirs))], fmt.Sprintf("f%d", i), false)
	}
	if s.cfg.nameChanges > 0 {
		tmp := mk(state.Root, "tmp", true)
		xattr(tmp, state.XattrEphemeral, "1")
	}
	if s.chance(0.3) || s.cfg.hasLockDelay {
		xattr(mk(state.Root, "slow", false), state.XattrLockDelay, "1")
	}

	s.raft.commitCommand(&statepb.Command{Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{Session: id, Reason: statepb.EndReason_LEAVE}}})
	s.startVersions()
	s.startUsers()
}
