package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// The bounds of liveness, in simulated time.
const (
	// commitLimit is the time for a majority without faults to commit. Hosts that have moved must
	// first find each other, which takes seconds for each address at which nothing answers.
	commitLimit      = 20 * time.Second
	movedCommitLimit = 40 * time.Second
)

const maxSimHosts = 8

func choose[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// randomOptions returns the cluster of a seed.
func randomOptions(seed uint64) simOptions {
	r := rand.New(rand.NewPCG(seed, 3))
	return simOptions{
		seed: seed, voters: choose(r, 3, 3, 3, 5), spares: choose(r, NoSpares, 1, 2), goneAfter: choose(r, time.Second, 3*time.Second, time.Minute),
		network: choose(r, 200*time.Microsecond, 2*time.Millisecond, 20*time.Millisecond), disk: choose(r, time.Millisecond, 10*time.Millisecond),
		ttl: choose(r, shortestTTL, hangTTL, state.DefaultTTL),
		limits: storage.Limits{
			Entries: choose[uint64](r, 10, 30, 100, 10000), Bytes: 1 << 30, TrailingEntries: choose[uint64](r, 1, 3, 20), TrailingBytes: 1 << 30,
			SegmentBytes: choose[int64](r, 2<<10, 8<<10),
		},
	}
}

// randomRun is a simulation with random faults.
type randomRun struct {
	*simulation
	faults   []simFault // those of this run
	hasMoved bool       // since the last recovery
	victims  []*simHost // hosts that should keep their faults in the next recovery
}

// simFault is something that may happen to a host, or begins with it.
type simFault struct {
	name   string
	happen func(*randomRun, *simHost)
	sequel *sequel // may be nil
}

// sequel is what a fault sets off. A second fault at that moment would be rare by chance alone.
type sequel struct {
	moments  []diskMoment
	messages []messageKind
}

var (
	election = &sequel{[]diskMoment{storesTerm, storesVote, storesVote, syncsLog}, []messageKind{voteMessages, transferMessages}}
	change   = &sequel{[]diskMoment{writesConfiguration}, []messageKind{configurationMessages}}
	catchUp  = &sequel{[]diskMoment{changesSegments, endsSnapshot}, []messageKind{snapshotMessages}}
)

var simFaults = []simFault{
	{"kill", func(_ *randomRun, h *simHost) { h.kill() }, election},
	{"power off", func(_ *randomRun, h *simHost) { h.powerOff() }, election},
	{"stop", (*randomRun).stop, election},
	{"restart", (*randomRun).restart, election},
	{"take over", (*randomRun).takeOver, election},
	{"power off all", (*randomRun).powerOffAll, election},
	{"move", (*randomRun).move, nil},
	{"move all", (*randomRun).moveAll, nil},
	{"take the leader's address", (*randomRun).takeLeadersAddress, nil},
	{"isolate", func(r *randomRun, h *simHost) { r.split([]*simHost{h}, r.hosts) }, election},
	{"split", (*randomRun).splitAtRandom, election},
	{"cut one way", (*randomRun).cutOneWay, nil},
	{"reset connections", (*randomRun).resetConnections, nil},
	{"delay messages", func(r *randomRun, _ *simHost) { r.delay(choose(r.random, messageKinds...)) }, nil},
	{"trouble the disk", (*randomRun).troubleDisk, nil},
	{"trap the disks", func(r *randomRun, _ *simHost) { r.trapDisks(choose(r.random, diskMoments...)) }, nil},
	{"keep the machines busy", func(r *randomRun, _ *simHost) { r.isBusy.Store(true) }, nil},
	{"let a host fall behind", (*randomRun).fallBehind, catchUp},
	{"let a host fall behind", (*randomRun).fallBehind, catchUp},
	{"depose the leader", (*randomRun).deposeLeader, nil},
	{"depose the leader", (*randomRun).deposeLeader, nil},
	{"leave the leader a bare majority", (*randomRun).leaveBareMajority, nil},
	{"transfer", (*randomRun).transfer, election},
	{"start an election", (*randomRun).startElection, election},
	{"change the wish", (*randomRun).changeWish, change},
	{"change the wish", (*randomRun).changeWish, change},
	{"add a host", (*randomRun).join, change},
	{"grow while a voter is away", (*randomRun).growWhileAway, nil},
	{"fail while taking a vote", (*randomRun).failWhileTakingAVote, nil},
	{"turn a minority off for long", (*randomRun).turnMinorityOff, change},
	{"fill the leader's disk", (*randomRun).fillLeader, election},
	{"leave", (*randomRun).leave, change},
	{"remove", (*randomRun).remove, change},
	{"burst", (*randomRun).burst, nil},
	{"snapshot", (*randomRun).snapshot, catchUp},
}

// runAtRandom lets a cluster suffer some rounds of faults, and wants it to recover after each.
// A run has only some kinds of faults, so that these meet each other often.
func runAtRandom(s *simulation) {
	r := &randomRun{simulation: s}
	for _, i := range s.random.Perm(len(simFaults))[:choose(s.random, 3, 5, 8, len(simFaults))] {
		r.faults = append(r.faults, simFaults[i])
	}
	s.logf("%+v", s.options)
	s.addHosts(choose(s.random, 2, 3, 3, 4, 5, 5, 7))
	s.writePause.Store(int64(choose(s.random, 500*time.Millisecond, 2*time.Second, 5*time.Second)))
	r.growWithFaults()
	for range 3 {
		for range 4 + s.random.IntN(8) {
			if r.step(); len(r.victims) > 0 && s.random.IntN(3) > 0 {
				break
			}
		}
		r.recover()
	}
	if s.random.IntN(5) == 0 && s.rollBackDisk() {
		return
	}
	check := choose(s.random, promptChecks...)
	s.logf("check: %s", check.name)
	check.run(s)
}

// growWithFaults lets a cluster that lacks voters get them at a bad time. A cluster grows only
// once, so later steps would seldom meet that.
func (r *randomRun) growWithFaults() {
	if len(r.hosts) >= r.options.voters || r.random.IntN(3) == 0 {
		return
	}
	r.logf("grow with faults")
	if len(r.hosts)%2 == 0 {
		r.hideVote()
	} else {
		r.growWhileAway(nil)
	}
	r.recover()
}

// step lets one thing happen, and some time pass.
func (r *randomRun) step() {
	h := r.anyHost()
	switch r.random.IntN(10) {
	case 0:
		r.logf("repair all")
		r.repair()
	case 1, 2:
		r.logf("start: %s", h)
		h.disk.setTrouble(diskWorks)
		h.start()
	default:
		f := choose(r.random, r.faults...)
		r.logf("%s: %s", f.name, h)
		if f.sequel != nil && r.random.IntN(2) == 0 {
			r.trapDisks(choose(r.random, f.sequel.moments...))
		} else if f.sequel != nil && r.random.IntN(2) == 0 {
			r.delay(choose(r.random, f.sequel.messages...))
		}
		f.happen(r, h)
	}
	r.pause(r.anyTime())
}

// anyHost returns a host, the leader more often than the others.
func (r *randomRun) anyHost() *simHost {
	if l := r.leader(); l != nil && r.random.IntN(3) == 0 {
		return l
	}
	return choose(r.random, r.hosts...)
}

// anyTime returns a time between that of a message and that of a session.
func (r *randomRun) anyTime() time.Duration {
	most := choose(r.random, 4*r.options.network, 100*time.Millisecond, time.Second, 3*time.Second, 3*time.Second, 12*time.Second)
	return time.Duration(r.random.Int64N(int64(most)))
}

// repair ends all faults, except those of some hosts.
func (r *randomRun) repair(except ...*simHost) {
	var addresses []string
	for _, h := range except {
		addresses = append(addresses, h.ip)
	}
	r.network.Heal(addresses...)
	r.network.SetLoss(nil)
	r.isBusy.Store(false)
	for _, h := range r.hosts {
		if h.disk.setTrap(nil); !slices.Contains(except, h) {
			h.disk.setTrouble(diskWorks)
			if !h.isRemoved() {
				h.start()
			}
		}
	}
}

// recover checks liveness. First a minority keeps its faults or gets new ones, and the others must
// commit. Then all faults end, and every host must catch up and read.
func (r *randomRun) recover() {
	limit := commitLimit
	if r.hasMoved {
		limit = movedCommitLimit
	}
	r.commitWithoutMinority(limit)
	r.logf("repair all")
	defer r.supervise(nil)()
	r.logf("committed after %v", r.awaitCommit(limit))
	r.logf("caught up after %v", r.awaitCatchUp(limit, r.hosts...))
	index, _ := r.history.progress()
	r.within(limit, "linearizable reads on all hosts", func() bool {
		return !slices.ContainsFunc(r.hosts, func(h *simHost) bool {
			return (h.daemon == nil || h.daemon.readIndex.Load() < index) && !h.isRemoved()
		})
	})
	r.hasMoved, r.victims = false, nil
}

// commitWithoutMinority wants commits while some hosts have faults.
func (r *randomRun) commitWithoutMinority(limit time.Duration) {
	minority, count := r.victims, r.tolerated()
	for len(minority) < count {
		minority = append(minority, r.anyHost())
	}
	minority = slices.Clone(minority[:count])
	r.logf("repair all but %v", minority)
	for _, h := range minority {
		choose(r.random, func() {}, h.powerOff, h.powerOff, func() { r.troubleDisk(h) })()
	}
	defer r.supervise(minority)()
	// the leader may have just decided to take a vote
	r.pause(5 * (r.options.network + r.options.disk))
	if r.tolerated() < len(minority) {
		return
	}
	// The leader may count on a host that works in part, and take the vote of another one.
	isTooFew := func() bool {
		return r.tolerated() < len(minority) && slices.ContainsFunc(minority, func(h *simHost) bool { return h.daemon != nil })
	}
	for range 2 { // a fault of the minority may show only later
		commits := r.commits()
		r.logf("committed after %v", r.within(limit, "a commit of the majority", func() bool { return commits() || isTooFew() }))
		r.pause(r.anyTime() / 2)
	}
}

// supervise repairs all hosts but some. Until stop is called, it starts their daemons again if they
// end: one may be stopping, or about to end of a fault that is over.
func (r *randomRun) supervise(except []*simHost) (stop func()) {
	r.repair(except...)
	ctx, stop := context.WithCancel(context.Background())
	r.goroutines.Go(func() {
		for time.Sleep(time.Second); ctx.Err() == nil; time.Sleep(time.Second) {
			r.ask(func() {
				if ctx.Err() == nil {
					r.repair(except...)
				}
			})
		}
	})
	return stop
}

// tolerated returns how many hosts are a minority in the committed configuration, and in every
// later one that some host has.
func (r *randomRun) tolerated() int {
	r.observe()
	index, voters := r.history.lastVoters()
	for _, h := range r.hosts {
		if h.voters > 0 && h.logEnd > index && !h.isRemoved() {
			voters = min(voters, h.voters)
		}
	}
	return (voters - 1) / 2
}
