package victims

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

var (
	givenProgram = flag.String("program", "", "run this program, as a failure prints it, instead of generated ones")
	shrinkRounds = flag.Int("shrink-rounds", 6, "how many more losses to spend on shortening the programs that fail")
)

const (
	programsPerLoss = 60
	maxShrunk       = 8 // programs that are shortened after a failure
)

func TestGeneratedProgramsEndAsTheRulesSay(t *testing.T) {
	for i, l := range losses {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			seed := effort.Seed(t)
			random := rand.New(rand.NewPCG(seed, uint64(i)))
			for range countRounds() {
				programs := choosePrograms(t, random, l)
				failed := runRound(t, l, programs)
				if t.Failed() {
					return // the programs could not be run
				}
				t.Logf("%d of %d programs differ from the model", len(failed), len(programs))
				for _, r := range shrink(t, random, failed) {
					t.Errorf("seed %d; to repeat it, pass this as -program:\n%v", seed, r)
				}
				if t.Failed() {
					return
				}
			}
		})
	}
}

// countRounds returns how many times each loss is caused.
func countRounds() int {
	if effort.IsShort() || *givenProgram != "" {
		return 1
	}
	return harness.Rounds(10)
}

func choosePrograms(t *testing.T, random *rand.Rand, l loss) []program {
	if *givenProgram != "" {
		given := parseProgram(*givenProgram)
		m, possible, _ := replay(given)
		if len(possible) != len(given) {
			t.Fatalf("only these steps are possible: %v", possible)
		}
		if err := m.checkIsDecided(l); err != nil {
			t.Fatal(err)
		}
		return []program{given}
	}
	var programs []program
	for range programsPerLoss {
		programs = append(programs, generateProgram(random, l))
	}
	return programs
}

// runRound calls runPrograms in a subtest, whose end removes the cluster.
func runRound(t *testing.T, l loss, programs []program) (failed []*trial) {
	t.Run("round", func(t *testing.T) { failed = runPrograms(t, l, programs) })
	return failed
}

// shrink replaces the shortest failed trials with still shorter ones that fail too.
func shrink(t *testing.T, random *rand.Rand, failed []*trial) []*trial {
	slices.SortStableFunc(failed, func(a, b *trial) int { return cmp.Compare(len(a.program), len(b.program)) })
	count := min(len(failed), maxShrunk)
	for round := 0; round < *shrinkRounds && count > 0; round++ {
		l := failed[0].rig.loss
		var candidates []program
		origins := map[string][]int{}
		for i, r := range failed[:count] {
			for _, shorter := range shorten(random, r.program, l, 2*programsPerLoss/count) {
				text := shorter.String()
				if origins[text] == nil {
					candidates = append(candidates, shorter)
				}
				origins[text] = append(origins[text], i)
			}
		}
		stillFailed := runRound(t, l, candidates)
		if len(stillFailed) == 0 {
			break
		}
		for _, r := range stillFailed {
			for _, i := range origins[r.program.String()] {
				if len(r.program) < len(failed[i].program) {
					failed[i] = r
				}
			}
		}
	}
	return failed
}

// shorten returns up to limit different programs that lack some of p's steps.
func shorten(random *rand.Rand, p program, l loss, limit int) []program {
	var shorter []program
	isKnown := map[string]bool{p.String(): true}
	for attempt := 0; attempt < 20*limit && len(shorter) < limit; attempt++ {
		steps := slices.Clone(p)
		for range min(1+random.IntN(1+len(p)/3), len(p)) {
			i := random.IntN(len(steps))
			steps = slices.Delete(steps, i, i+1)
		}
		m, possible, _ := replay(steps)
		text := fmt.Sprint(possible)
		if !isKnown[text] && m.hasLock("a") && m.checkIsDecided(l) == nil {
			isKnown[text] = true
			shorter = append(shorter, possible)
		}
	}
	return shorter
}
