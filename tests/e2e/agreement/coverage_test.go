package agreement

// A model that rejected too much would let every other test pass. These tests need no driver.

import "testing"

func TestTheModelAcceptsEveryExample(t *testing.T) {
	for number := 1; number <= exampleCount; number++ {
		if _, isAccepted := findExample(setup{processes: []process{{language: golang}}}, number); !isAccepted {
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
			if language != java {
				wanted = append(wanted, "deadlock", "within")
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
		m.apply(next)
		outcome := a.outcomes[0]
		events := map[string]bool{
			next.Op:                        true,
			outcome:                        true,
			"a grant with a timeout":       next.Timeout > 0 && outcome == "ok",
			"an expiry":                    m.timing.minDuration == briefTTL,
			"a lock that outlasts its TTL": m.timing.outlastsTTL,
			"a second term":                wasLeading && next.Op == "leave" && outcome == "waits",
			"within":                       sc.locksParent && next.Through != 0 && outcome == "ok",
		}
		for name, hasHappened := range events {
			seen[name] = seen[name] || hasHappened
		}
	}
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
