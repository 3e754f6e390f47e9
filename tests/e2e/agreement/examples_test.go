package agreement

import "slices"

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
	{ // A key does not get its holder the directory.
		lockStep(1, "a", "ex"), lockStep(1, directoryName, "pr"),
	},
	{ // A conversion of the directory waits for an earlier request for a key.
		lockStep(1, directoryName, "cr"), lockStep(2, "a", "ex"), lockStep(3, "a", "ex"),
		convertStep(1, directoryName, "ex"), {Actor: 2, Op: "leave"},
	},
	{ // The directory keeps its own mark.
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
		{Actor: 1, Op: "lock", Name: "a", Mode: "ex", TTL: longTTL}, setStep(1, "a", "1"), lockStep(2, "a", "ex"),
		{Actor: 1, Op: "renew", Name: "a"}, {Actor: 1, Op: "renew", Name: "a", TTL: 1}, {Actor: 1, Op: "renew", Name: "a"},
	},
	{ // A watch outlasts the one whose stream it shares.
		lockStep(1, "a", "ex"), {Actor: 2, Op: "watch", Name: "a"}, {Actor: 1, Op: "set", Name: "a", Value: "1"},
		{Actor: 3, Op: "watch", Name: "a"}, {Actor: 2, Op: "unfollow"}, {Actor: 1, Op: "set", Name: "a", Value: "2"},
	},
	{ // A key's waiting conversion is in the way of a request for the directory.
		lockStep(1, "a", "nl"), lockStep(2, "a", "cw"), convertStep(1, "a", "pw"), lockStep(3, directoryName, "pr"),
	},
	nestedKeyBehindABackup,
	{ // An observer does not show a new leader with its predecessor's value.
		{Actor: 3, Op: "observe", Name: "a"}, lockStep(1, "a", "ex"), {Actor: 1, Op: "set", Name: "a", Value: "1"},
		lockStep(2, "a", "ex"), {Actor: 1, Op: "leave"},
	},
	{ // A timeout does not let a request pass a semaphore's queue.
		{Actor: 1, Op: "lockSlot"}, {Actor: 2, Op: "lockSlot"}, {Actor: 3, Op: "lockSlot"}, {Actor: 4, Op: "lockSlot"},
		{Actor: 1, Op: "lockSlot", Timeout: longTimeout}, {Actor: 3, Op: "cancel"}, {Actor: 2, Op: "leave"},
	},
	{ // A renewal replaces the request's TTL, which a conversion does not bring back, but a plain renewal does.
		{Actor: 1, Op: "lock", Name: "a", Mode: "ex", TTL: briefTTL, Extend: longTTL}, convertStep(1, "a", "pr"),
		{Actor: 2, Op: "lock", Name: "a", Mode: "ex", Timeout: longTimeout}, {Actor: 1, Op: "renew", Name: "a"},
	},
	{ // A set renews all of its keys, and takes them in the order of their file names.
		{Actor: 1, Op: "lockAll", Keys: []string{"a", escapedKey}, Mode: "ex", TTL: briefTTL, Extend: longTTL},
		{Actor: 2, Op: "lockAll", Keys: []string{"a", escapedKey}, Mode: "ex"}, {Actor: 1, Op: "leave"},
	},
	{ // A slot's expiry marks unfinished work, whether the TTL is that of its request or of a renewal.
		{Actor: 1, Op: "lockSlot"}, {Actor: 2, Op: "lockSlot", TTL: briefTTL, Invalidate: true},
		{Actor: 3, Op: "lockSlot", TTL: longTTL, Invalidate: true}, {Actor: 3, Op: "set", Name: slotName, Value: "1"},
		{Actor: 4, Op: "lockSlot"}, {Actor: 3, Op: "renew", Name: slotName, TTL: briefTTL},
	},
	{ // A TTL runs from the grant, however long the request has waited.
		lockStep(1, "a", "ex"), {Actor: 2, Op: "lock", Name: "a", Mode: "ex", TTL: briefTTL},
		{Actor: 3, Op: "lock", Name: "a", Mode: "ex", Timeout: shortTimeout}, {Actor: 1, Op: "leave"},
	},
	{ // A leader campaigns again after a revocation, and a candidate can give up.
		{Actor: 1, Op: "lead", Name: "a"}, {Actor: 2, Op: "lead", Name: "a"}, {Actor: 3, Op: "revoke", Name: "a"},
		{Actor: 2, Op: "resign", Value: "bye"}, {Actor: 2, Op: "lead", Name: "a"}, {Actor: 3, Op: "revoke", Name: "a"},
		{Actor: 1, Op: "cancel"}, {Actor: 2, Op: "fail"},
	},
	{ // Nobody waits for a leader whose TTL has expired, and its error does not end its campaign.
		{Actor: 1, Op: "lead", Name: "a", TTL: briefTTL, Extend: longTTL}, lockStep(2, "a", "ex"),
		{Actor: 1, Op: "renew", Name: "a"}, {Actor: 1, Op: "fail"}, {Actor: 2, Op: "leave"}, {Actor: 1, Op: "resign"},
	},
	{ // A lock is of no use after its block.
		lockStep(1, "b", "ex"), {Actor: 1, Op: "lock", Name: "a", Mode: "ex", TTL: longTTL}, {Actor: 1, Op: "leave"},
		lockStep(2, "a", "ex"), {Actor: 1, Op: "set", Name: releasedName, Value: "1"},
		{Actor: 1, Op: "renew", Name: releasedName}, convertStep(1, releasedName, "pr"),
	},
	{ // A member is listed under its key once it has set a value. Its successor does not inherit that.
		{Actor: 3, Op: "observeAll", Name: directoryName}, {Actor: 4, Op: "watchAll", Name: directoryName},
		{Actor: 1, Op: "lead", Name: escapedKey, TTL: longTTL}, setStep(1, escapedKey, "1"), lockStep(2, escapedKey, "pw"),
		lockStep(3, "a", "ex"), setStep(3, "a", "2"), {Actor: 1, Op: "renew", Name: escapedKey, TTL: 1},
		setStep(2, escapedKey, "1"), setStep(3, "a", ""), {Actor: 2, Op: "leave"},
	},
	{ // A member is one for as long as it can write. A setting stays even if it is marked invalid.
		lockStep(1, "a", "ex"), setStep(1, "a", "1"),
		{Actor: 3, Op: "observeAll", Name: directoryName}, {Actor: 4, Op: "watchAll", Name: directoryName},
		convertStep(1, "a", "pw"), convertStep(1, "a", "pr"), convertStep(1, "a", "ex"), setStep(1, "a", "1"),
		lockStep(2, "a", "ex"), {Actor: 3, Op: "revoke", Name: "a"},
	},
	{ // Two readers that convert are a deadlock in PW too.
		lockStep(1, "a", "pr"), lockStep(2, "a", "pr"), convertStep(1, "a", "pw"), convertStep(2, "a", "pw"),
	},
	{ // A conversion from CR reads the value that a writer has set in the meantime.
		lockStep(1, "a", "cr"), lockStep(2, "a", "pw"), setStep(2, "a", "1"), {Actor: 2, Op: "leave"}, convertStep(1, "a", "pr"),
	},
	{ // A value outlives its lock. An empty one clears the mark, but takes the file with it.
		lockStep(1, "a", "ex"), setStep(1, "a", "1"), {Actor: 1, Op: "leave"},
		lockStep(2, "a", "ex"), setStep(2, "a", ""), lockStep(3, "a", "ex"), {Actor: 2, Op: "leave"}, {Actor: 3, Op: "leave"},
		lockStep(4, "a", "pr"),
	},
	{ // An error marks a value unless its holder has opted out, and only a new value clears the mark.
		{Actor: 1, Op: "lock", Name: "a", Mode: "ex", KeepValid: true}, setStep(1, "a", "1"), {Actor: 1, Op: "fail"},
		lockStep(1, "a", "ex"), {Actor: 1, Op: "fail"}, lockStep(2, "a", "ex"), {Actor: 2, Op: "leave"},
		lockStep(3, "a", "ex"), setStep(3, "a", "2"), {Actor: 3, Op: "leave"}, lockStep(4, "a", "pr"),
	},
	{ // A reader that found a mark does not bring it back when it converts and leaves.
		lockStep(1, "a", "cr"), lockStep(2, "a", "pw"), setStep(2, "a", "1"), {Actor: 2, Op: "leave"},
		convertStep(1, "a", "ex"), {Actor: 1, Op: "leave"}, lockStep(3, "a", "pr"),
	},
	{ // A term erases only a value that it has written, and the successor finds a mark.
		lockStep(1, "a", "ex"), setStep(1, "a", "1"), {Actor: 1, Op: "leave"},
		{Actor: 2, Op: "lead", Name: "a"}, {Actor: 3, Op: "lead", Name: "a"}, {Actor: 2, Op: "resign"},
		setStep(3, "a", "2"), lockStep(4, "a", "ex"), {Actor: 3, Op: "leave"},
	},
	{ // A term's value goes with a conversion below PW, and with a revocation.
		{Actor: 2, Op: "watch", Name: "a"}, {Actor: 1, Op: "lead", Name: "a"}, setStep(1, "a", "1"),
		convertStep(1, "a", "pw"), convertStep(1, "a", "pr"), convertStep(1, "a", "ex"), setStep(1, "a", "2"),
		{Actor: 2, Op: "revoke", Name: "a"},
	},
	{ // The directory admits a sublock. Only Python and Go also admit its own block's keys.
		{Actor: 1, Op: "lockDirectory", Mode: "ex", Explicit: true}, {Actor: 2, Op: "lock", Name: "a", Mode: "ex", Try: true},
		{Actor: 1, Op: "lock", Name: "a", Mode: "ex", Through: 1}, {Actor: 1, Op: "leave"}, {Actor: 1, Op: "leave"},
		lockStep(1, directoryName, "ex"), lockStep(1, "b", "ex"),
	},
	{ // In Go, the holder's goroutine needs the callback's ctx.
		lockStep(1, directoryName, "ex"), {Actor: 1, Op: "lock", Name: "a", Mode: "ex", OmitsContext: true}, lockStep(1, "a", "ex"),
	},
	{ // A close cannot see an error, so it is a normal end.
		{Actor: 1, Op: "lock", Name: "a", Mode: "ex", Closes: true}, setStep(1, "a", "1"), {Actor: 1, Op: "fail"}, lockStep(2, "a", "pr"),
	},
	{ // In Node.js, a signal limits only the wait.
		lockStep(1, "a", "ex"), {Actor: 1, Op: "abort"}, setStep(1, "a", "1"), {Actor: 1, Op: "leave"}, lockStep(2, "a", "pr"),
	},
}

// keptExamples follow those. The first process passes keep_values, and any others do not.
var keptExamples = [][]step{
	{ // A new key is valid, and a leader that resigns leaves its value valid.
		{Actor: 1, Op: "lead", Name: "a", TTL: longTTL}, {Actor: 1, Op: "resign", Value: "1"},
		{Actor: 1, Op: "lead", Name: "a"}, {Actor: 1, Op: "fail"}, lockStep(2, "a", "pr"),
	},
	{ // A key file that is kept stays, with its mark. A term's value then goes without leaving one.
		lockStep(2, "a", "ex"), lockStep(1, "a", "ex"), {Actor: 2, Op: "leave"}, {Actor: 1, Op: "leave"},
		{Actor: 2, Op: "lead", Name: "a"}, setStep(2, "a", "1"), {Actor: 2, Op: "leave"}, lockStep(3, "a", "pr"),
	},
}

// parentExamples come last, and lock the parent of the keys' directory.
var parentExamples = [][]step{
	{ // A lock reaches the keys of a subdirectory for as long as it lasts.
		{Actor: 1, Op: "lockDirectory", Mode: "ex", Explicit: true},
		{Actor: 2, Op: "lock", Name: "a", Mode: "ex", Through: 1}, lockStep(3, "a", "ex"),
		{Actor: 1, Op: "leave"}, {Actor: 4, Op: "lock", Name: "b", Mode: "ex", Through: 1}, {Actor: 2, Op: "leave"},
	},
	{ // One stand-in's directory is not in the way of another's keys, even in a sublock's block.
		{Actor: 1, Op: "lockDirectory", Mode: "ex", Explicit: true}, lockStep(2, "a", "ex"),
		{Actor: 3, Op: "lock", Name: "b", Mode: "ex", Through: 1}, lockStep(3, "a", "ex"), lockStep(4, "a", "ex"),
		{Actor: 3, Op: "linger"},
	},
}

var exampleCount = len(examples) + len(keptExamples) + len(parentExamples)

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

func setStep(actor int, name, value string) step {
	return step{Actor: actor, Op: "set", Name: name, Value: value}
}

func convertStep(actor int, name, mode string) step {
	return step{Actor: actor, Op: "convert", Name: name, Mode: mode}
}

// findExample returns false if there is none with this number, or if the setup makes it unpredictable.
func findExample(s setup, number int) (scenario, bool) {
	if number > exampleCount {
		return scenario{}, false
	}
	sc := exampleScenario(slices.Concat(examples, keptExamples, parentExamples)[number-1])
	switch {
	case number > len(examples)+len(keptExamples):
		sc.locksParent = true
	case number > len(examples):
		sc.keepers = []int{0}
	}
	return sc, sc.newModel(s) != nil
}

func exampleScenario(steps []step) scenario {
	return scenario{keys: []string{"a", "b", "c", escapedKey}, steps: steps}
}
