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
