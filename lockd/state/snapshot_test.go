package state

import (
	"bytes"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestLargestRecordsCanBeRead checks that a snapshot with the largest possible records can be read.
// Otherwise no host could start from it.
func TestLargestRecordsCanBeRead(t *testing.T) {
	s, q := newFilledState(t, 2, false)
	keys := make([]ReportKey, maxListedLocks)
	for i := range keys {
		keys[i] = ReportKey{Ino: 3, Session: 1, ID: 1<<64 - 1 - uint64(i)}
	}
	wait := &Report{
		ReportKey: ReportKey{Ino: 3, Session: 1, ID: 1},
		ReportDetails: &ReportDetails{
			Kind: ReportWait, Mode: queue.EX, Process: Process{Tgid: 1, Comm: "c"},
			WaitDetails: &WaitDetails{WaitsAt: 3, HeldLocks: keys, HeldByParents: keys},
		},
	}
	q.apply(t, s, 1, &statepb.Report{Set: []*statepb.Reported{wait.ToProto()}})
	x := &Suspicion{Links: slices.Repeat([]CycleLink{{Wait: wait.ReportKey, Cause: CauseWait, Blocker: wait.ReportKey}}, maxDeadlockMembers)}
	s.cur.deadlocks = []*DeadlockRecord{s.cur.describeDeadlock(x, 0)}
	comm := bytes.Repeat([]byte("c"), maxRecord)
	for _, comm := range [][]byte{comm, comm[:maxComm]} {
		q.apply(t, s, 1, &statepb.RangeLock{Ino: 4, Owner: 1, End: 9, Comm: comm})
	}
	var b bytes.Buffer
	if _, err := s.View().WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSnapshot(&b); err != nil {
		t.Error(err)
	}
}
