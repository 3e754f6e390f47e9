package agreement

import "testing"

// examples are the first scenarios of each test. A short run would seldom make them up, and most
// have shown a bug.
var examples = [][]step{
	{ // A writer keeps its token between PW and EX.
		lockStep(1, "a", "pw"), convertStep(1, "a", "ex"), convertStep(1, "a", "pw"),
	},
	{ // A lock on the directory lets no stranger pass a key's queue.
		lockStep(1, "a", "pr"), lockStep(2, "a", "ex"), lockStep(1, "a", "pr"), lockStep(3, directoryName, "cr"),
	},
	{ // Conversions are granted in the order of their requests, and not in that of their locks.
		lockStep(1, "a", "cr"), lockStep(2, "a", "cr"), lockStep(3, "a", "pw"),
		convertStep(2, "a", "pw"), convertStep(1, "a", "pw"), {Actor: 3, Op: "leave"},
	},
	{ // A conversion stays behind an earlier one, even when no holder blocks it anymore.
		lockStep(1, "a", "cr"), lockStep(2, "a", "cr"), lockStep(3, "a", "pw"),
		convertStep(1, "a", "pw"), convertStep(2, "a", "pr"), convertStep(3, "a", "pr"),
		// But it passes one that its own lock blocks.
		{Actor: 1, Op: "cancel"}, convertStep(1, "a", "ex"), convertStep(2, "a", "pw"), {Actor: 3, Op: "leave"},
	},
	{ // The holder of a key passes a request for the directory that is waiting for it.
		lockStep(1, "a", "ex"), lockStep(2, directoryName, "ex"), lockStep(1, directoryName, "pr"),
	},
	{ // A conversion of the directory waits for an earlier request for a key.
		lockStep(1, directoryName, "cr"), lockStep(2, "a", "ex"), lockStep(3, "a", "ex"),
		convertStep(1, directoryName, "ex"), {Actor: 2, Op: "leave"},
	},
	{ // An ephemeral directory keeps its own mark.
		lockStep(1, directoryName, "ex"), {Actor: 1, Op: "revoke", Name: directoryName}, lockStep(2, directoryName, "ex"),
	},
	{ // A cycle can lead through a set.
		lockStep(1, "b", "ex"),
		{Actor: 2, Op: "lockAll", Keys: []string{"b", "a"}, Mode: "ex", Detect: true},
		{Actor: 1, Op: "lock", Name: "a", Mode: "ex", Detect: true},
	},
	{ // Conversions of different keys take part in deadlock detection.
		lockStep(1, "a", "pr"), lockStep(1, "b", "pr"), lockStep(2, "a", "pr"), lockStep(2, "b", "pr"),
		convertStep(1, "a", "ex"), convertStep(2, "b", "ex"),
	},
	{ // A try-lock on the directory does not pass a request for a key.
		lockStep(1, "a", "pr"), lockStep(2, "a", "ex"), {Actor: 3, Op: "lockDirectory", Mode: "pr", Try: true},
	},
	{ // The holder of the directory and of a key converts past a key that is waiting for it.
		lockStep(1, directoryName, "pr"), lockStep(2, "a", "ex"), lockStep(1, "b", "ex"), convertStep(1, directoryName, "ex"),
	},
	{ // A set that is already waiting outlasts the directory's lock.
		{Actor: 1, Op: "lockDirectory", Mode: "ex", Explicit: true},
		{Actor: 2, Op: "lock", Name: "a", Mode: "ex", Through: 1},
		{Actor: 3, Op: "lockAll", Keys: []string{"a", "b"}, Mode: "ex", Through: 1},
		{Actor: 1, Op: "leave"}, {Actor: 2, Op: "leave"},
	},
	{ // A lock is not wanted because of a request that came and went before its grant.
		lockStep(1, "a", "ex"), lockStep(2, "a", "ex"), lockStep(3, directoryName, "pr"),
		{Actor: 3, Op: "cancel"}, {Actor: 1, Op: "leave"}, lockStep(1, "b", "ex"),
	},
	{ // A set stops waiting when it loses an earlier key.
		lockStep(1, "b", "ex"), {Actor: 3, Op: "lockAll", Keys: []string{"a", "b"}, Mode: "ex"}, {Actor: 1, Op: "revoke", Name: "a"},
	},
	{ // A write under a lost lock reports the loss, whatever the mode.
		lockStep(1, "a", "ex"), {Actor: 1, Op: "revoke", Name: "a"}, convertStep(1, "a", "pr"), {Actor: 1, Op: "set", Name: "a"},
		lockStep(3, "b", "pr"), {Actor: 3, Op: "revoke", Name: "b"}, {Actor: 3, Op: "set", Name: "b"},
	},
	{ // A renewal keeps the lock wanted, and still marks unfinished work.
		{Actor: 1, Op: "lock", Name: "a", Mode: "ex", TTL: longTTL, Invalidate: true}, lockStep(2, "a", "ex"),
		{Actor: 1, Op: "renew", Name: "a"}, {Actor: 1, Op: "expire", Name: "a"}, {Actor: 1, Op: "renew", Name: "a"},
	},
	{ // A watch outlasts the one whose stream it shares.
		lockStep(1, "a", "ex"), {Actor: 2, Op: "watch", Name: "a"}, {Actor: 1, Op: "set", Name: "a", Value: "1"},
		{Actor: 3, Op: "watch", Name: "a"}, {Actor: 2, Op: "unfollow"}, {Actor: 1, Op: "set", Name: "a", Value: "2"},
	},
	{ // A key's waiting conversion is in the way of a request for the directory.
		lockStep(1, "a", "nl"), lockStep(2, "a", "cw"), convertStep(1, "a", "pw"), lockStep(3, directoryName, "pr"),
	},
	nestedKeyBehindABackup,
	{ // A writer gets the directory before a backup that waits for it, although a third task is reading.
		lockStep(1, "a", "ex"), lockStep(3, "b", "pr"), lockStep(2, directoryName, "pr"),
		lockStep(1, directoryName, "ex"), {Actor: 3, Op: "leave"},
	},
}

// A reader nests a free key, while a backup of its process waits for a set that waits for the reader.
var nestedKeyBehindABackup = []step{
	lockStep(1, "b", "pr"), {Actor: 2, Op: "lockAll", Keys: []string{"a", "b"}, Mode: "ex"},
	lockStep(3, directoryName, "pr"), lockStep(1, "c", "ex"),
}

func lockStep(actor int, name, mode string) step {
	if name == directoryName {
		return step{Actor: actor, Op: "lockDirectory", Mode: mode}
	}
	return step{Actor: actor, Op: "lock", Name: name, Mode: mode}
}

func convertStep(actor int, name, mode string) step {
	return step{Actor: actor, Op: "convert", Name: name, Mode: mode}
}

// findExample returns false if there is none with this number, or if the setup makes it unpredictable.
func findExample(s setup, number int) (scenario, bool) {
	if number > len(examples) {
		return scenario{}, false
	}
	sc := exampleScenario(examples[number-1])
	return sc, sc.newModel(s) != nil
}

func exampleScenario(steps []step) scenario {
	return scenario{keys: []string{"a", "b", "c"}, steps: steps}
}

// A model that rejected too much would let every other test pass.
func TestScenariosCoverEveryStepAndOutcome(t *testing.T) {
	s := setup{processes: []process{{language: golang}}}
	counts := map[string]int{}
	for number := 1; number <= 150; number++ {
		if _, isAccepted := findExample(s, number); !isAccepted && number <= len(examples) {
			t.Errorf("the model rejects example %d", number)
		}
		sc := newScenario(s, 1, number)
		m := newModel(s, sc)
		for _, next := range sc.steps {
			m.apply(next)
			counts[next.Op]++
			counts[m.actors[next.Actor].outcomes[0]]++
		}
	}

	wanted := []string{"ok", "waits", "failed", "busy", "canceled", "deadlock", "lost", "refused"}
	wanted = append(wanted, timeoutPrefix+"it is held in EX by go-1")
	for _, kind := range stepKinds {
		wanted = append(wanted, kind.op)
	}
	for _, name := range wanted {
		if counts[name] == 0 {
			t.Errorf("no scenario has %q", name)
		}
	}
}
