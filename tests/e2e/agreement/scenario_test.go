package agreement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

const (
	actorCount = 4 // numbered from 1
	stepCount  = 24
	maxNesting = 3
	slotCount  = 2

	// slowStepPercent is how many of the steps that take seconds a scenario accepts.
	slowStepPercent = 4

	// Times are in ms. The long ones outlast the scenario.
	shortTimeout = 40 // only for a request that cannot be granted
	longTimeout  = 3_600_000
	briefTTL     = 50 // a request gets more if the machine is too slow for this; see player.play
	longTTL      = 3_600_000

	// A step names a lock by its key, or by one of these.
	directoryName = "directory"
	slotName      = "slot"
	releasedName  = "released" // of the actor's block that has ended last

	// escapedKey comes after the letters, but the name of its file comes before them.
	escapedKey = "~"
)

// A scenario is a list of steps in a new directory of keys, and a new semaphore.
type scenario struct {
	keys []string
	// keepers are the indexes of the processes that open the keys with keep_values.
	keepers []int
	// locksParent makes the parent of the keys' directory the one that is locked. Sublocks then reach
	// the keys with `within`.
	locksParent bool
	steps       []step
}

func (sc scenario) keepsValuesIn(process int) bool { return slices.Contains(sc.keepers, process) }

func fileNameOf(key string) string { return must(client.KeyName(key)) }

// newModel returns the model after the scenario's steps, or nil if it rejects one of them.
func (sc scenario) newModel(s setup) *model {
	m := newModel(s, sc)
	for _, step := range sc.steps {
		if !m.apply(step) {
			return nil
		}
	}
	return m
}

// A generator makes up the steps of one scenario. Each scenario uses only some kinds of step and
// some modes, because an even mix of everything seldom builds a long queue or a cycle.
type generator struct {
	*rand.Rand
	model         *model
	keys          []string
	modes         []string
	detectPercent int
	ttlPercent    int
}

func newScenario(s setup, seed uint64, number int) scenario {
	if example, exists := findExample(s, number); exists {
		return example
	}
	g := &generator{Rand: rand.New(rand.NewPCG(seed, uint64(number)))}
	g.keys = []string{"a", escapedKey, "b"}[:1+g.IntN(3)]
	g.modes = strings.Fields(pick(g, []string{"pr ex", "pr pw ex ex", "cr cw pr pw", "nl cr cw pr pw ex"}))
	g.detectPercent = pick(g, []int{0, 0, 50, 100})
	g.ttlPercent = pick(g, []int{0, 30, 70})
	kinds := g.chooseKinds()

	sc := scenario{keys: g.keys, keepers: g.chooseKeepers(s), locksParent: g.chance(30)}
	g.model = sc.newModel(s)
	for attempt := 0; attempt < 50*stepCount && len(sc.steps) < stepCount; attempt++ {
		kind := pick(g, kinds)
		next := step{Op: kind.op, Actor: 1 + g.IntN(actorCount)}
		language := s.languageOf(next.Actor)
		if !offersOp(language, next.Op) || !kind.suits(g.model.actors[next.Actor]) {
			continue
		}
		if kind.draw != nil {
			kind.draw(g, &next)
		}
		next = fitToLanguage(language, next)
		if g.model.apply(next) && (!g.model.timing.isSlow || g.chance(slowStepPercent)) {
			sc.steps = append(sc.steps, next)
		} else {
			g.model = sc.newModel(s)
		}
	}
	return sc
}

// chooseKeepers lets the processes disagree about keep_values in some scenarios.
func (g *generator) chooseKeepers(s setup) (keepers []int) {
	percent := pick(g, []int{0, 0, 40, 40, 100})
	for process := range s.processes {
		if g.chance(percent) {
			keepers = append(keepers, process)
		}
	}
	return keepers
}

// chooseKinds repeats each kind according to its weight.
func (g *generator) chooseKinds() (kinds []stepKind) {
	for _, kind := range stepKinds {
		if g.chance(kind.percent) {
			kinds = append(kinds, slices.Repeat([]stepKind{kind}, kind.weight)...)
		}
	}
	return kinds
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func pick[T any](g *generator, choices []T) T { return choices[g.IntN(len(choices))] }

// A failure is a scenario whose last step went wrong.
type failure struct {
	setup    setup
	scenario scenario
	problem  error
}

func (f *failure) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%v\n", f.setup)
	for _, process := range f.scenario.keepers {
		fmt.Fprintf(&text, "%s keeps values\n", f.setup.processName(process))
	}
	fmt.Fprintf(&text, "the parent is locked: %t\n", f.scenario.locksParent)
	m := newModel(f.setup, f.scenario)
	for _, s := range f.scenario.steps {
		m.apply(s)
		fmt.Fprintf(&text, "  %-60v → %s\n", s, m.actors[s.Actor].outcomes[0])
	}
	return text.String() + f.problem.Error()
}

const maxShrinkTime = 2 * time.Minute

// shrink removes steps for as long as the scenario still fails. To be quick, it waits only briefly
// for each step, so the result has to fail once more with the usual patience.
func shrink(original *failure, play func(scenario, time.Duration) *failure) *failure {
	deadline := time.Now().Add(maxShrinkTime)
	best := original
	for _, size := range []int{8, 4, 2, 1, 2, 1} {
		for start := 0; start+size < len(best.scenario.steps) && time.Now().Before(deadline); {
			if f := play(best.scenarioWithout(start, start+size), shrinkPatience); f != nil {
				best = f
			} else {
				start += (size + 1) / 2
			}
		}
	}
	if confirmed := play(best.scenario, fullPatience); confirmed != nil {
		return confirmed
	}
	return original
}

// scenarioWithout leaves out a range of steps, and the later ones that the model then rejects.
func (f *failure) scenarioWithout(start, end int) scenario {
	shorter := f.scenario
	shorter.steps = slices.Clone(f.scenario.steps[:start])
	for _, s := range f.scenario.steps[end:] {
		if shorter.newModel(f.setup).apply(s) {
			shorter.steps = append(shorter.steps, s)
		}
	}
	return shorter
}
