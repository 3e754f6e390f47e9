package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func newSetXattrCommand(ino uint64, name, value string) *statepb.Command {
	op := &statepb.SetXattr{Ino: ino, Name: []byte(name), Value: []byte(value)}
	return &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}}
}

// makeHoldDirectory creates a directory as `lockfs hold DIR/` does.
func (r *rig) makeHoldDirectory() uint64 {
	ino := r.make("/held/")
	n := r.h.View().Node(ino)
	stamp := state.DirectoryStamp{Perm: n.Perm, UID: n.UID, GID: n.GID, Mtime: n.Mtime}
	_, err := r.h.Execute(nil, newSetXattrCommand(ino, state.XattrHoldStamp, stamp.String()))
	r.must(err)
	time.Sleep(time.Second) // until every host has applied it
	return ino
}

// holdDirectory creates a directory with a hold that expireHolds ends.
func (r *rig) holdDirectory() uint64 {
	ino := r.makeHoldDirectory()
	l := r.lock(ino, queue.EX, 1)
	r.must(r.h.SetHoldOptions(call(1), l, &statepb.Terms{Time: int64(time.Minute)}))
	r.h.Release(l)
	time.Sleep(time.Second) // until it is an orphan
	return ino
}

func (r *rig) expireHolds() {
	for range 2 { // the first advance only starts the countdown
		op := &statepb.AdvanceClock{From: int64(r.log.View().Clock()), By: int64(time.Hour)}
		r.log.Command(&statepb.Command{Op: &statepb.Command_AdvanceClock{AdvanceClock: op}})
		time.Sleep(time.Millisecond)
	}
}

func TestAnyHostRemovesTheDirectoryOfAnExpiredHold(t *testing.T) {
	bubble(t, func(r *rig) {
		_, members := r.hosts(2)
		ino := r.holdDirectory()
		members[0].SetPartitioned(true)
		r.expireHolds()
		time.Sleep(time.Second)
		if r.log.View().Node(ino) != nil {
			t.Error("the directory has outlasted its hold")
		}
		members[0].SetPartitioned(false)
	})
}

func TestDirectoryOfAHoldIsRemovedOnceADeadHostsSessionEnds(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, members := r.hosts(2)
		ino := r.holdDirectory()
		r.must(hosts[1].Lock(call(2), new(lockd.Lock), lockd.Request{Ino: ino, Mode: queue.NL}))
		deadSession := hosts[1].Session()
		members[1].SetPartitioned(true)
		r.expireHolds()
		time.Sleep(5 * time.Second)
		r.log.EndSession(deadSession)
		time.Sleep(5 * time.Second)
		if r.log.View().Node(ino) != nil {
			t.Error("the directory has outlasted its hold")
		}
		members[1].SetPartitioned(false)
	})
}

func TestBriefWaiterKeepsTheDirectoryOfAnExpiredHold(t *testing.T) {
	bubble(t, func(r *rig) {
		r.hosts(2)
		ino := r.holdDirectory()
		go func() {
			l := new(lockd.Lock)
			if err := r.h.Lock(call(2), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
				t.Errorf("the waiter failed: %v", err)
			}
			r.h.Release(l)
		}()
		time.Sleep(time.Second)
		r.expireHolds()
		time.Sleep(5 * time.Second)
		if r.log.View().Node(ino) == nil {
			t.Error("the directory was removed")
		}
	})
}

// An application sets the directory up at various times during a slow removal. If it succeeds, the
// directory must stay.
func TestRemovalOfAHoldDirectoryLosesNoSetup(t *testing.T) {
	for _, setupHost := range []int{0, 1} {
		for start := time.Duration(0); start < 300*time.Millisecond; start += 25 * time.Millisecond {
			bubble(t, func(r *rig) {
				hosts, members := r.hosts(2)
				ino := r.makeHoldDirectory()
				members[0].SetDelay(100 * time.Millisecond)
				go hosts[0].RemoveHoldDirectory(nil, ino)
				time.Sleep(start)
				_, err := hosts[setupHost].Execute(nil, newSetXattrCommand(ino, state.XattrEphemeral, "1"))
				time.Sleep(5 * time.Second)
				if err == nil && r.log.View().Node(ino) == nil {
					t.Errorf("host %d set the directory up after %v, but it was removed", setupHost, start)
				}
			})
		}
	}
}

// The first attempt recalls the lock under which another host is setting the directory up. The remover
// learns of that change only much later.
func TestRetriedRemovalOfAHoldDirectoryLosesNoSetup(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, members := r.hosts(2)
		ino := r.makeHoldDirectory()
		l := new(lockd.Lock)
		r.must(hosts[1].Lock(call(2), l, lockd.Request{Ino: ino, Mode: queue.NL}))
		members[0].SetDelay(100 * time.Millisecond)
		go hosts[0].RemoveHoldDirectory(nil, ino)
		time.Sleep(2 * time.Millisecond)

		_, err := hosts[1].Execute(nil, newSetXattrCommand(ino, state.XattrEphemeral, "1"))
		r.must(err)
		hosts[1].Release(l)
		time.Sleep(5 * time.Second)
		if r.log.View().Node(ino) == nil {
			t.Error("the directory was removed after it had been set up")
		}
	})
}

func TestHoldDirectoryCanBeSetUpDuringADrain(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.holdDirectory()
		l := r.lock(r.make("/busy"), queue.EX, 2)
		go r.h.Drain(r.ctx(time.Minute))
		time.Sleep(time.Second)

		if _, err := r.h.Execute(nil, newSetXattrCommand(ino, state.XattrEphemeral, "1")); err != nil {
			t.Errorf("setting an attribute during a drain: %v", err)
		}
		r.h.Release(l)
	})
}
