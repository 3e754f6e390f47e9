package pending

import "testing"

func TestProposalsStopWhenTooManyCommandsAwaitResults(t *testing.T) {
	q := NewQueue[int](1)
	for range 2 * maxInFlightCommands {
		q.Add(new(Command[int]))
	}
	sent := 0
	for q.CanPropose() {
		sent += len(q.TakeForEntry())
		q.EntryDone(nil)
	}
	if sent != maxInFlightCommands {
		t.Fatalf("%d commands were proposed before any result, want %d", sent, maxInFlightCommands)
	}
	if q.TakeCompleted(1); !q.CanPropose() {
		t.Error("CanPropose = false after a result arrived, want true")
	}
}

func TestSlowDiskAllowsMoreSmallEntries(t *testing.T) {
	for _, c := range []struct {
		isDiskSlow bool
		bytes      int
		entries    int
	}{{false, 1, usualEntries}, {true, 1, slowDiskEntries}, {true, slowDiskBytes + 1, usualEntries}} {
		q := NewQueue[int](1)
		q.SetDiskSlow(c.isDiskSlow)
		entries := 0
		for range 100 {
			q.Add(&Command[int]{Body: make([]byte, c.bytes)})
			if q.CanPropose() {
				q.TakeForEntry()
				entries++
			}
		}
		if entries != c.entries {
			t.Errorf("%+v: %d entries are in flight", c, entries)
		}
	}
}
