package storage

import (
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
)

// reopenCountingSyncs closes the directory, opens it as a daemon would that starts raft, and
// returns how many syncs that took.
func (d *failingDisk) reopenCountingSyncs(t *testing.T, o LockOptions) (syncs int) {
	must(t, d.Close())
	locked, err := Lock(d.Path, o)
	must(t, err)
	options := d.options()
	options.Fault = func(op Operation) error {
		syncs += op.Kind.Syncs()
		return nil
	}
	d.Directory, err = Open(locked, options)
	must(t, err)
	must(t, d.Store.SetUint64([]byte(keyCurrentTerm), 5))
	return syncs
}

func TestOnlyAReloadAfterACleanStopNeedsNoSync(t *testing.T) {
	reload := LockOptions{HandedOverState: state.New().View()}
	d := newFailingDisk(t)
	must(t, d.Log.StoreLogs(entries(1, 3, 10, 'a')))

	must(t, d.LeaveReloadNote(2))
	if syncs := d.reopenCountingSyncs(t, reload); syncs != 0 || !d.hasEntries(3) || d.MarkAtStart().Index != 2 {
		t.Errorf("after a reload with %d syncs, the applied entry is %d, want no sync and entry 2", syncs, d.MarkAtStart().Index)
	}
	if d.reopenCountingSyncs(t, reload) == 0 {
		t.Error("the note was trusted a second time")
	}

	must(t, d.LeaveReloadNote(2))
	if d.reopenCountingSyncs(t, LockOptions{}) == 0 {
		t.Error("the note was trusted at a start, which may follow a power failure")
	}

	d.Store.fault = func(Operation) error { return syscall.EIO }
	if d.SavePeers([]string{"192.0.2.1:7421"}) == nil {
		t.Fatal("a write succeeded on a failing disk")
	}
	must(t, d.LeaveReloadNote(2))
	if d.reopenCountingSyncs(t, reload) == 0 {
		t.Error("a note was left after a failed write")
	}
}
