package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// Liveness bounds, in simulated time.
const (
	// commitLimit is how long a healthy majority may take to commit. movedCommitLimit applies
	// instead after hosts have changed their addresses. The hosts must then first find each other,
	// which takes seconds for each unresponsive address.
	commitLimit      = 20 * time.Second
	movedCommitLimit = 40 * time.Second
)

const maxSimHosts = 8

func choose[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// randomOptions derives a cluster's options from a seed.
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
	faults   []simFault // the faults enabled in this run
	hasMoved bool       // a host has moved since the last recovery
	victims  []*simHost // hosts that stay faulty during the next recovery
}

// simFault is a fault or event that a random run can inject. The function that injects it receives
// the host to target.
type simFault struct {
	name   string
	happen func(*randomRun, *simHost)
	sequel *sequel // may be nil
}

// sequel lists the disk operations and messages that typically occur during recovery from a fault.
// A random run uses the list to inject a second fault in the middle of the recovery. Purely random
// timing would rarely hit those moments.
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
	{"forget a connection", (*randomRun).forgetConnection, nil},
	{"set a wrong MTU", (*randomRun).setWrongMTU, election},
	{"delay messages", func(r *randomRun, _ *simHost) { r.delay(choose(r.random, messageKinds...)) }, nil},
	{"trouble the disk", (*randomRun).troubleDisk, nil},
	{"slow the disks", (*randomRun).slowDisks, nil},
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

// runAtRandom subjects a cluster to several rounds of faults, and checks that it recovers after
// each. A run enables only a subset of the faults, so that they interact often.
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

// growWithFaults adds voters to a small cluster while injecting faults, so that some host misses
// the change of configuration. It is a separate step because a cluster grows only once, and random
// faults would rarely strike at that moment.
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

// step injects one random event, and lets some time pass.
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

// anyHost returns a random host, with a bias toward the leader.
func (r *randomRun) anyHost() *simHost {
	if l := r.leader(); l != nil && r.random.IntN(3) == 0 {
		return l
	}
	return choose(r.random, r.hosts...)
}

// anyTime returns a random duration, which may be as short as a message's latency or as long as a
// session's TTL.
func (r *randomRun) anyTime() time.Duration {
	most := choose(r.random, 4*r.options.network, 100*time.Millisecond, time.Second, 3*time.Second, 3*time.Second, 12*time.Second)
	return time.Duration(r.random.Int64N(int64(most)))
}

// repair clears all faults, except on the given hosts.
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

// recover checks liveness in two phases. First, a minority of the hosts is faulty, and the other
// hosts must commit. Then all faults are cleared, and every host must catch up and complete a
// linearizable read.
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

// commitWithoutMinority checks that the cluster commits while a minority of its hosts is faulty.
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
	// The leader may have just decided to demote a voter.
	r.pause(5 * (r.options.network + r.options.disk))
	if r.tolerated() < len(minority) {
		return
	}
	// The leader may count on a partly working host, and demote another one.
	isTooFew := func() bool {
		return r.tolerated() < len(minority) && slices.ContainsFunc(minority, func(h *simHost) bool { return h.daemon != nil })
	}
	for range 2 { // a fault in the minority may take effect only later
		commits := r.commits()
		r.logf("committed after %v", r.within(limit, "a commit of the majority", func() bool { return commits() || isTooFew() }))
		r.pause(r.anyTime() / 2)
	}
}

// supervise clears the faults on all hosts except the given ones, and starts their daemons if they
// are down. It repeats this every second until the returned function is called. Doing it once would
// not be enough, because a daemon may still be stopping, or may yet exit as a delayed result of a
// fault.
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

// tolerated returns how many voter failures the cluster is certain to tolerate. It considers both
// the committed Raft configuration and any later one that some host has stored.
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
