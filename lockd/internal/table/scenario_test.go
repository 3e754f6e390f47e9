package table_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
)

// TestScenarios runs many small random scenarios. Each uses a random subset of the features. The
// first failure of each kind is shrunk and traced.
//
// LOCKFS_SCENARIOS sets their number, and LOCKFS_SCENARIOS_FROM the first seed. A fifth as many
// more are about each of these: the tasks of one process, a task that widens its lock, a backup among
// nested keys, a holder that waits for a backup, a backup that takes sublocks, and a slot.
func TestScenarios(t *testing.T) {
	count := numberFromEnv("LOCKFS_SCENARIOS", 1500)
	t.Run("mixed", func(t *testing.T) { runScenarios(t, randomScenario, count) })
	t.Run("tasks", func(t *testing.T) { runScenarios(t, randomTaskScenario, (count+4)/5) })
	t.Run("widening", func(t *testing.T) { runScenarios(t, randomWideningScenario, (count+4)/5) })
	t.Run("backups", func(t *testing.T) { runScenarios(t, randomBackupScenario, (count+4)/5) })
	t.Run("workers", func(t *testing.T) { runScenarios(t, randomWorkerScenario, (count+4)/5) })
	t.Run("sublocks", func(t *testing.T) { runScenarios(t, randomSublockScenario, (count+4)/5) })
	t.Run("slots", func(t *testing.T) { runScenarios(t, randomSlotScenario, (count+4)/5) })
}

func runScenarios(t *testing.T, generate func(seed uint64) *scenario, count uint64) {
	first := numberFromEnv("LOCKFS_SCENARIOS_FROM", 0)
	failedSeeds := make(map[string][]uint64)
	var entries, grants int
	for seed := first; seed < first+count; seed++ {
		w := newWorld(generate(seed), seed)
		w.run()
		entries += len(w.log)
		grants += w.grants
		for kind := range w.findings {
			failedSeeds[kind] = append(failedSeeds[kind], seed)
		}
	}

	t.Logf("%d scenarios from seed %d: %d log entries, %d grants", count, first, entries, grants)
	for _, kind := range slices.Sorted(maps.Keys(failedSeeds)) {
		seeds := failedSeeds[kind]
		t.Errorf("%d failures, as with the seeds %v\n%s", len(seeds), seeds[:min(8, len(seeds))], explain(generate(seeds[0]), seeds[0], kind))
	}
}

func TestScenariosThatHaveFoundBugs(t *testing.T) {
	for _, seed := range []uint64{
		309,        // requests pass one that has been stopped just before its grant
		4473,       // a retreat grants a later request for the directory
		7317,       // a try-lock enters ahead of a stopped request
		12213,      // a reader stays ahead of its own process's writer, which it passed at a directory
		13661,      // a request advances in the same batch as one that is stopped
		24005,      // requests that were made together keep forcing each other to retreat
		3002465,    // the same with a host that has no gate
		5127315,    // a reader follows a writer that follows a stopped reader
		263070149,  // a reader may pass its own process's writer, which waits for a directory above
		1519455888, // two hosts, one without a gate, keep retreating for each other's blocked requests
		1839406703, // a task passes a request at a directory, because its sibling holds a lock below
		1839420314, // a try-lock's recall arrives during a raise that then stops at a directory above
	} {
		w := newWorld(randomScenario(seed), seed)
		w.run()
		if len(w.findings) > 0 {
			t.Errorf("seed %d: %v", seed, w.findings)
		}
	}
}

// In this scenario, the first request in a queue becomes a conversion, because another task is granted
// a key. The request behind it must not pass.
func TestScenarioWithARequeuedHead(t *testing.T) {
	const seed = 7549
	w := newWorld(randomTaskScenario(seed), seed)
	w.run()
	if len(w.findings) > 0 {
		t.Error(w.findings)
	}
}

func TestScenariosWithRareExceptionsAndReloads(t *testing.T) {
	for seed, generate := range map[uint64]func(uint64) *scenario{
		912871198: randomScenario,         // a task passes a request at the root, which its sibling has passed
		912790425: randomSublockScenario,  // a holder leaves the gate together with a request that needs an intent
		912797485: randomWideningScenario, // a replayed request is blocked by its sibling's, which is replayed later
	} {
		w := newWorld(generate(seed), seed)
		w.run()
		if len(w.findings) > 0 {
			t.Errorf("seed %d: %v", seed, w.findings)
		}
	}
}

// TestScenariosNoticeMissingOrder shows that the check of the order can fail.
func TestScenariosNoticeMissingOrder(t *testing.T) {
	for seed := range uint64(100) {
		s := randomScenario(seed)
		s.oldHosts = len(s.latency)
		w := newWorld(s, seed)
		s.oldHosts = 0 // the tables have no gates, but the check expects them
		w.run()
		if w.findings["order across hosts"] != "" {
			return
		}
	}
	t.Error("100 scenarios without the gate kept the order")
}

func numberFromEnv(name string, otherwise uint64) uint64 {
	if n, err := strconv.ParseUint(os.Getenv(name), 10, 64); err == nil {
		return n
	}
	return otherwise
}

func pick[T any](rng *rand.Rand, of ...T) T { return of[rng.IntN(len(of))] }

func randomScenario(seed uint64) *scenario {
	rng := rand.New(rand.NewPCG(seed, 0))
	has := func(percent int) bool { return rng.IntN(100) < percent }
	tries := has(20)
	timeouts := has(20)
	nested := has(20)
	conversions := has(10)
	headQue := has(10)
	tasks := has(15)
	modes := []queue.Mode{queue.PR, queue.EX}
	if has(15) {
		modes = []queue.Mode{queue.NL, queue.CR, queue.CW, queue.PR, queue.PW, queue.EX}
	}
	nodes := pick(rng, []int{5}, []int{1, 5}, []int{1, 5, 5, 6}, []int{1, 5, 6}, []int{0, 1, 5}, []int{1, 2, 3, 3}, []int{0, 1, 2, 3, 3, 4, 5}, []int{0, 1, 5, 7, 8, 9})

	s := &scenario{latency: make([]int64, 2+rng.IntN(3)), checksTables: has(2)}
	latency := pick(rng, ms/3, ms, ms, 4*ms)
	for i := range s.latency {
		s.latency[i] = latency
	}
	if has(10) {
		s.latency[rng.IntN(len(s.latency))] = 25 * ms
	}
	if has(10) {
		s.oldHosts = 1
	}
	if has(10) {
		s.reloadEvery = pick(rng, 300*ms, 2000*ms)
	}

	times := func(means ...int64) func() int64 {
		a, b := pick(rng, means...), pick(rng, means...)
		return func() int64 { return int64(rng.ExpFloat64()*float64(pick(rng, a, b))) * ms }
	}
	pause, hold := times(5, 50, 200, 500), times(2, 30, 100, 400, 1500)
	rounds, processes := 1+rng.IntN(3), 3+rng.IntN(7)
	if has(3) { // short holds and long queues, at every level of the tree
		pause, hold = times(5, 30), times(5, 20, 50)
		rounds, processes = 2+rng.IntN(3), 8+rng.IntN(13)
		nodes = pick(rng, []int{1, 5, 5}, []int{0, 1, 5, 5, 5}, []int{1, 2, 3, 3, 3}, []int{0, 1, 2, 3, 3, 3, 5, 5})
	}
	for range processes {
		p := program{host: rng.IntN(len(s.latency)), isTask: tasks && has(70)}
		for range rounds {
			u := use{pause: pause(), node: pick(rng, nodes...), mode: pick(rng, modes...), hold: hold()}
			switch x := rng.IntN(4); {
			case x == 0 && tries:
				u.flags = queue.NoQueue
			case x == 3 && headQue:
				u.flags = queue.HeadQue
			case x == 1 && timeouts:
				u.limit = ms + hold()
			case x == 2 && conversions:
				u.then = pick(rng, modes...)
			}
			// A second lock follows the manual's advice: directories first, strongest mode first.
			inner := use{pause: pause() / 4, node: pick(rng, nodes...), mode: pick(rng, modes...), hold: hold()}
			if nested && rng.IntN(2) == 0 && inner.node > u.node && u.mode.Covers(inner.mode) && u.then == queue.None {
				u.keeps = true
				p.uses = append(p.uses, u)
				u = inner
			}
			p.uses = append(p.uses, u)
		}
		s.programs = append(s.programs, p)
	}
	return s
}

// randomTaskScenario has the tasks of one server convert their locks on directories and keys, while a
// few other processes make them wait. randomScenario rarely combines all of that.
func randomTaskScenario(seed uint64) *scenario {
	rng := rand.New(rand.NewPCG(seed, 2))
	modes := pick(rng, []queue.Mode{queue.PR, queue.PR, queue.EX}, []queue.Mode{queue.NL, queue.CR, queue.CW, queue.PR, queue.PW, queue.EX})
	nodes := pick(rng, []int{1, 5, 6}, []int{1, 2, 3, 5})
	s := &scenario{latency: []int64{ms, ms}, checksTables: rng.IntN(10) == 0}
	if rng.IntN(10) == 0 {
		s.reloadEvery = 300 * ms
	}

	const otherProcesses = 2
	for i := range otherProcesses + 2 + rng.IntN(3) {
		p := program{isTask: i >= otherProcesses}
		if !p.isTask {
			p.host = rng.IntN(len(s.latency))
		}
		for range 3 {
			u := use{pause: rng.Int64N(100) * ms, node: pick(rng, nodes...), mode: pick(rng, modes...), hold: rng.Int64N(200) * ms}
			if p.isTask && rng.IntN(2) == 0 {
				u.then = pick(rng, modes...)
			}
			p.uses = append(p.uses, u)
		}
		s.programs = append(s.programs, p)
	}
	return s
}

// randomWideningScenario has one task take a key and then a directory above it. All other tasks and
// processes take one lock at a time, so there is no deadlock.
func randomWideningScenario(seed uint64) *scenario {
	rng := rand.New(rand.NewPCG(seed, 3))
	keys := pick(rng, []int{5}, []int{5, 5, 6}, []int{3, 3, 5}, []int{3, 4})
	nodes := slices.Concat(keys, pick(rng, nil, nil, []int{1}, []int{2}))
	modes := pick(rng, []queue.Mode{queue.EX}, []queue.Mode{queue.PR, queue.EX})
	s := &scenario{latency: []int64{ms, pick(rng, ms, 25*ms)}, checksTables: rng.IntN(10) == 0}
	if rng.IntN(10) == 0 {
		s.reloadEvery = 300 * ms
	}
	randomUse := func(nodes ...int) use {
		return use{pause: rng.Int64N(200) * ms, node: pick(rng, nodes...), mode: pick(rng, modes...), hold: rng.Int64N(200) * ms}
	}

	widener := program{isTask: true}
	for range 2 {
		key := randomUse(keys...)
		key.keeps = true
		widener.uses = append(widener.uses, key, randomUse(1))
	}
	s.programs = append(s.programs, widener)
	for range 1 + rng.IntN(5) {
		p := program{isTask: rng.IntN(3) > 0, host: pick(rng, 0, 0, 1)}
		p.uses = []use{randomUse(nodes...), randomUse(nodes...)}
		s.programs = append(s.programs, p)
	}
	return s
}

// randomBackupScenario has tasks and processes nest keys in the order of their names, in any modes,
// while others lock the directory of those keys. Nobody holds a lock while requesting the directory,
// so there is no deadlock.
func randomBackupScenario(seed uint64) *scenario {
	rng := rand.New(rand.NewPCG(seed, 4))
	keys := pick(rng, []int{3, 4, 5}, []int{3, 4, 5, 6}, []int{5, 6})
	directories := pick(rng, []int{1}, []int{1}, []int{0, 1})
	directoryModes := pick(rng, []queue.Mode{queue.PR}, []queue.Mode{queue.PR, queue.EX})
	s := &scenario{latency: make([]int64, 1+rng.IntN(3)), checksTables: rng.IntN(10) == 0}
	for i := range s.latency {
		s.latency[i] = pick(rng, ms, ms, 25*ms)
	}
	if rng.IntN(10) == 0 {
		s.reloadEvery = 300 * ms
	}
	randomUse := func(node int, modes ...queue.Mode) use {
		return use{pause: rng.Int64N(200) * ms, node: node, mode: pick(rng, modes...), hold: rng.Int64N(200) * ms}
	}

	for range 3 + rng.IntN(5) {
		p := program{isTask: rng.IntN(4) > 0, host: pick(rng, 0, rng.IntN(len(s.latency)))}
		for range 2 {
			if rng.IntN(3) == 0 {
				p.uses = append(p.uses, randomUse(pick(rng, directories...), directoryModes...))
				continue
			}
			for next := rng.IntN(len(keys)); next < len(keys); {
				u := randomUse(keys[next], queue.PR, queue.EX)
				next += 1 + rng.IntN(2)
				u.keeps = next < len(keys)
				p.uses = append(p.uses, u)
			}
		}
		s.programs = append(s.programs, p)
	}
	return s
}

// randomWorkerScenario has a task read a key, and wait for a worker that shares the key's directory.
// The worker is another task. All other processes take one lock at a time.
func randomWorkerScenario(seed uint64) *scenario {
	rng := rand.New(rand.NewPCG(seed, 5))
	s := &scenario{latency: []int64{ms, pick(rng, ms, 25*ms)}, checksTables: rng.IntN(10) == 0}
	randomUse := func(node int, mode queue.Mode) use {
		return use{pause: rng.Int64N(200) * ms, node: node, mode: mode, hold: rng.Int64N(200) * ms}
	}

	reader := program{isTask: true}
	for range 2 {
		key, directory := randomUse(5, queue.PR), randomUse(1, queue.PR)
		key.keeps = true
		directory.isByWorker = true
		reader.uses = append(reader.uses, key, directory)
	}
	s.programs = append(s.programs, reader)
	for range 1 + rng.IntN(4) {
		p := program{host: rng.IntN(len(s.latency))}
		for range 2 {
			p.uses = append(p.uses, randomUse(pick(rng, 1, 5, 5, 6), pick(rng, queue.PR, queue.EX, queue.EX)))
		}
		s.programs = append(s.programs, p)
	}
	return s
}

// randomSublockScenario has one task hold a directory and take keys below it, in any modes. The other
// tasks and processes take one lock at a time. Some read a key first, which nobody writes, so there is
// no deadlock.
func randomSublockScenario(seed uint64) *scenario {
	rng := rand.New(rand.NewPCG(seed, 6))
	const readOnlyKey = 6
	keys := pick(rng, []int{5}, []int{3, 4, 5}, []int{3, 4, 5})
	directories := pick(rng, []int{1}, []int{1}, []int{0, 1}, []int{1, 2})
	directoryModes := pick(rng, []queue.Mode{queue.PR}, []queue.Mode{queue.PR, queue.PR, queue.EX})
	s := &scenario{latency: make([]int64, 1+rng.IntN(3)), checksTables: rng.IntN(10) == 0}
	for i := range s.latency {
		s.latency[i] = pick(rng, ms, ms, 25*ms)
	}
	if rng.IntN(10) == 0 {
		s.reloadEvery = 300 * ms
	}
	randomUse := func(nodes []int, modes ...queue.Mode) use {
		return use{pause: rng.Int64N(400) * ms, node: pick(rng, nodes...), mode: pick(rng, modes...), hold: rng.Int64N(400) * ms}
	}

	holder := program{isTask: rng.IntN(10) > 0}
	for range 2 {
		directory := randomUse([]int{1}, directoryModes...)
		directory.pause /= 4
		directory.keeps = true
		holder.uses = append(holder.uses, directory, randomUse(keys, queue.PR, queue.EX, queue.EX))
	}
	s.programs = append(s.programs, holder)
	for range 2 + rng.IntN(6) {
		p := program{isTask: rng.IntN(4) > 0, host: pick(rng, 0, rng.IntN(len(s.latency)))}
		for range 2 {
			if rng.IntN(3) == 0 {
				p.uses = append(p.uses, randomUse(directories, directoryModes...))
				continue
			}
			if rng.IntN(4) == 0 {
				first := randomUse([]int{readOnlyKey}, queue.PR)
				first.keeps = true
				p.uses = append(p.uses, first)
			}
			p.uses = append(p.uses, randomUse(keys, queue.PR, queue.EX))
		}
		s.programs = append(s.programs, p)
	}
	return s
}

// randomSlotScenario has requests step back from a slot, among try-locks, timeouts and requests for
// the whole semaphore.
func randomSlotScenario(seed uint64) *scenario {
	rng := rand.New(rand.NewPCG(seed, 3))
	s := &scenario{latency: []int64{ms, ms, pick(rng, ms, 4*ms)}, hasSlots: true, checksTables: rng.IntN(4) == 0}
	if rng.IntN(10) == 0 {
		s.reloadEvery = 300 * ms
	}
	for range 2 + rng.IntN(4) {
		p := program{host: rng.IntN(len(s.latency))}
		for range 3 {
			u := use{pause: rng.Int64N(200) * ms, node: slotNode, mode: queue.EX, flags: queue.NoDlckWt, hold: rng.Int64N(400) * ms}
			switch rng.IntN(8) {
			case 0:
				u.flags |= queue.NoQueue
			case 1:
				u.limit = (1 + rng.Int64N(200)) * ms
			case 2:
				u.node = semaphoreNode
			}
			p.uses = append(p.uses, u)
		}
		s.programs = append(s.programs, p)
	}
	return s
}

// explain shrinks a scenario while some timing still gives that kind of finding, and traces it.
func explain(s *scenario, seed uint64, kind string) string {
	fails := func(s *scenario, seed uint64) bool {
		w := newWorld(s, seed)
		w.run()
		return w.findings[kind] != ""
	}
	for hasShrunk := true; hasShrunk; {
		hasShrunk = false
		for _, smaller := range s.simplifications() {
			for try := seed; try < seed+8 && !hasShrunk; try++ {
				if fails(smaller, try) {
					s, seed, hasShrunk = smaller, try, true
				}
			}
		}
	}

	failures := 0
	for try := range uint64(100) {
		if fails(s, try) {
			failures++
		}
	}
	w := newWorld(s, seed)
	w.trace = new(strings.Builder)
	w.run()
	return fmt.Sprintf("%s: %s\n%d of 100 timings fail with %v%s", kind, w.findings[kind], failures, s, w.trace)
}

// simplifications returns copies of s that each lack one thing.
func (s *scenario) simplifications() (list []*scenario) {
	vary := func(change func(*scenario)) {
		c := new(*s)
		c.programs = slices.Clone(s.programs)
		for i := range c.programs {
			c.programs[i].uses = slices.Clone(c.programs[i].uses)
		}
		change(c)
		c.programs = slices.DeleteFunc(c.programs, func(p program) bool { return len(p.uses) == 0 })
		if c.String() != s.String() {
			list = append(list, c)
		}
	}
	for i := range s.programs {
		vary(func(c *scenario) { c.programs[i].uses = nil })
		vary(func(c *scenario) { c.programs[i].isTask = false })
	}
	for i, p := range s.programs {
		for j, u := range p.uses {
			if j > 0 && p.uses[j-1].keeps {
				vary(func(c *scenario) { c.programs[i].uses[j-1].keeps = false })
			} else {
				vary(func(c *scenario) { c.programs[i].uses = slices.Delete(c.programs[i].uses, j, j+1) })
				if j+1 < len(p.uses) {
					vary(func(c *scenario) {
						c.programs[i].uses[j+1].pause += u.pause + u.hold
						c.programs[i].uses = slices.Delete(c.programs[i].uses, j, j+1)
					})
				}
			}
			vary(func(c *scenario) { c.programs[i].uses[j].flags = 0 })
			vary(func(c *scenario) { c.programs[i].uses[j].limit = 0 })
			vary(func(c *scenario) { c.programs[i].uses[j].then = queue.None })
			vary(func(c *scenario) { c.programs[i].uses[j].pause = (u.pause + 50*ms) / (100 * ms) * (100 * ms) })
			vary(func(c *scenario) { c.programs[i].uses[j].hold = (u.hold + 50*ms) / (100 * ms) * (100 * ms) })
		}
	}
	vary(func(c *scenario) { c.latency = slices.Repeat([]int64{ms}, len(c.latency)) })
	vary(func(c *scenario) { c.reloadEvery = 0 })
	vary(func(c *scenario) { c.oldHosts = 0 })
	return list
}
