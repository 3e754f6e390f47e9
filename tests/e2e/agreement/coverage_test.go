package agreement

// A model that rejected too much would let every other test pass. These tests need no driver.

import (
	"slices"
	"testing"
)

func TestTheModelAcceptsEveryExample(t *testing.T) {
	for number := 1; number <= exampleCount; number++ {
		_, suitsGo := findExample(setup{processes: []process{{language: golang}}}, number)
		_, suitsNode := findExample(setup{processes: []process{{language: node}}}, number)
		if !suitsGo && !suitsNode {
			t.Errorf("the model rejects example %d", number)
		}
	}
}

func TestScenariosCoverEveryStepAndOutcome(t *testing.T) {
	for _, language := range []string{python, pythonThreads, node, golang, java} {
		t.Run(language, func(t *testing.T) {
			s := setup{processes: []process{{language: language}}}
			wanted := []string{"ok", "waits", "failed", "busy", "canceled", "lost", "refused"}
			wanted = append(wanted, timeoutPrefix+"it is held in EX by "+s.processName(0))
			wanted = append(wanted, "a grant with a timeout", "an expiry", "a lock that outlasts its TTL", "a second term")
			wanted = append(wanted, "a value without a lock", "the end of a term's value", "a mark by default", "an opt-out")
			if language != java {
				wanted = append(wanted, "deadlock", "within", "a wait for a block around it")
			}
			if language == node || language == java {
				wanted = append(wanted, "an error that a close cannot see")
			}
			if language != node && language != java {
				wanted = append(wanted, "a key in the directory's task")
			}
			for _, kind := range stepKinds {
				if offersOp(language, kind.op) {
					wanted = append(wanted, kind.op)
				}
			}

			seen := map[string]bool{}
			for number := exampleCount + 1; number <= exampleCount+150; number++ {
				noteEvents(seen, s, newScenario(s, 1, number))
			}
			for _, name := range wanted {
				if !seen[name] {
					t.Errorf("no random scenario has %q", name)
				}
			}
		})
	}
}

func noteEvents(seen map[string]bool, s setup, sc scenario) {
	m := newModel(s, sc)
	for _, next := range sc.steps {
		a := m.actors[next.Actor]
		wasLeading := a.isLeading()
		failing := validWriterThatFails(a, next)
		hadTermValue := wasLeading && a.innermostBlock().locks[0].file.term != nil
		m.apply(next)
		outcome := a.outcomes[0]
		isGrantedKey := next.Op == "lock" && outcome == "ok" && next.CancelAfter == 0
		events := map[string]bool{
			next.Op:                        true,
			outcome:                        true,
			"a grant with a timeout":       next.Timeout > 0 && outcome == "ok",
			"an expiry":                    m.timing.minDuration == briefTTL,
			"a lock that outlasts its TTL": m.timing.outlastsTTL,
			"a second term":                wasLeading && next.Op == "leave" && outcome == "waits",
			"within":                       sc.locksParent && next.Through != 0 && outcome == "ok",

			"a value without a lock":           m.hasUnlockedValue(),
			"the end of a term's value":        hadTermValue && next.Op == "leave",
			"a mark by default":                failing.Op == "lock" && !failing.Invalidate && !failing.KeepValid && !failing.Closes,
			"an opt-out":                       failing.KeepValid,
			"an error that a close cannot see": failing.Closes && !failing.KeepValid,
			"a wait for a block around it":     m.timing.isSlow,
			"a key in the directory's task":    isGrantedKey && next.Through == 0 && a.innermostBlock().task != a.number,
		}
		for name, hasHappened := range events {
			seen[name] = seen[name] || hasHappened
		}
	}
}

// validWriterThatFails returns the request of the block that a step fails, if that block could mark
// a value that is still valid.
func validWriterThatFails(a *actor, next step) step {
	if next.Op != "fail" {
		return step{}
	}
	b := a.innermostBlock()
	if l := b.locks[0]; l.mode.Writes() && !l.file.contents.isInvalid {
		return b.step
	}
	return step{}
}

func (m *model) hasUnlockedValue() bool {
	return slices.ContainsFunc(m.scenario.keys, func(key string) bool {
		f := m.files[key]
		return f.isKeyFile && f.contents.value != "" && f.queue.Empty()
	})
}

func TestProcessesDisagreeAboutKeepingValues(t *testing.T) {
	s := setup{mounts: []string{"/a", "/b", "/c"}, processes: mixedProcesses}
	for number := exampleCount + 1; number <= exampleCount+150; number++ {
		sc := newScenario(s, 1, number)
		m := newModel(s, sc)
		for _, next := range sc.steps {
			f := m.files[next.Name]
			wasKeyFile := f != nil && f.exists && f.isKeyFile
			m.apply(next)
			if wasKeyFile && !f.isKeyFile {
				return
			}
		}
	}
	t.Error("no random scenario turns a key file into an ordinary one")
}

func TestFewScenariosAreShort(t *testing.T) {
	const count = 100
	oneHost := []string{"/a"}
	threeHosts := []string{"/a", "/b", "/c"}
	setups := []setup{
		{processes: []process{{language: pythonThreads}}},
		{processes: []process{{language: java}}},
		{mounts: oneHost, processes: []process{{language: node}}},
		{mounts: threeHosts, processes: mixedProcesses},
		{mounts: threeHosts, processes: mixedProcessesWithJava},
	}
	for _, s := range setups {
		short := 0
		stepsByActor := map[int]int{}
		for number := exampleCount + 1; number <= exampleCount+count; number++ {
			steps := newScenario(s, 1, number).steps
			if len(steps) < stepCount {
				short++
			}
			for _, next := range steps {
				stepsByActor[next.Actor]++
			}
		}
		if short > count/50 {
			t.Errorf("%v: %d of %d scenarios have fewer than %d steps", s, short, count, stepCount)
		}
		for actor := 1; actor <= actorCount; actor++ {
			if fairShare := count * stepCount / actorCount; stepsByActor[actor] < fairShare/2 {
				t.Errorf("%v: actor %d takes %d steps, want about %d", s, actor, stepsByActor[actor], fairShare)
			}
		}
	}
}
