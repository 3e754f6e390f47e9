package keys

import (
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
)

// keyFile is a state with one session, and one file in an ephemeral directory.
type keyFile struct {
	view     *state.View
	session  uint64
	dir, ino uint64
}

func newKeyFile(t *testing.T) keyFile {
	s := statetest.New()
	var session, seq uint64
	apply := func(c *statepb.Command) {
		c.Session, c.Seq = session, seq
		seq++
		if _, err := s.Apply(s.View().Index()+1, state.EncodeEntry([]*statepb.Command{c})); err != nil {
			t.Fatal(err)
		}
	}
	create := func(op *statepb.Make) uint64 {
		apply(&statepb.Command{Op: &statepb.Command_Make{Make: op}})
		return s.View().Lookup(op.Parent, string(op.Name)).Ino
	}

	apply(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "host1"}}})
	session = s.View().Index()
	dir := create(&statepb.Make{Parent: state.Root, Name: []byte("orders"), Dir: true})
	ephemeral := &statepb.SetXattr{Ino: dir, Name: []byte(state.XattrEphemeral), Value: []byte("1")}
	apply(&statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: ephemeral}})
	ino := create(&statepb.Make{Parent: dir, Name: []byte("key")})
	return keyFile{view: s.View(), session: session, dir: dir, ino: ino}
}

func atZero() int64 { return 0 }

func TestOnlyTheResponsibleHostDeletesAnAbandonedKey(t *testing.T) {
	const otherSession, endedSession = 100, 101
	const old = int64(abandonedAge)
	f := newKeyFile(t)
	for name, c := range map[string]struct {
		creator, sweeper    uint64
		age                 int64
		isLeader, isAwaited bool
		want                bool
	}{
		"its creator":                   {creator: f.session, sweeper: f.session, age: old, want: true},
		"too young":                     {creator: f.session, sweeper: f.session, age: old - 1},
		"still awaited":                 {creator: f.session, sweeper: f.session, age: old, isAwaited: true},
		"the leader, creator alive":     {creator: f.session, sweeper: otherSession, age: old, isLeader: true},
		"the leader, creator gone":      {creator: endedSession, sweeper: otherSession, age: old, isLeader: true, want: true},
		"another host, creator is gone": {creator: endedSession, sweeper: otherSession, age: old},
	} {
		u := NewUnlocked(atZero)
		u.NoteEntry([]state.Change{{Kind: state.NodeCreated, IsKey: true, Ino: f.ino, Session: c.creator}}, f.view)
		abandoned, _ := u.TakeAbandoned(Sweep{
			View: f.view, Now: c.age, Session: c.sweeper, IsLeader: c.isLeader, MaxChecks: 1,
			HasLocks: func(uint64) bool { return c.isAwaited },
		})
		if got := slices.Contains(abandoned, f.ino); got != c.want {
			t.Errorf("%s: the key is deleted = %v, want %v", name, got, c.want)
		}
	}
}

func TestReservationLastsUntilItsHostArrivesOrItExpires(t *testing.T) {
	const distant, other = 100, 101
	f := newKeyFile(t)
	r := NewReservations(atZero)
	mustBeReserved := func(want bool, when string) {
		t.Helper()
		if got := r.IsReserved(f.view, f.ino); got != want {
			t.Errorf("reserved %s = %v, want %v", when, got, want)
		}
	}
	noteResult := func(session uint64, code state.Code) {
		r.NoteResult(&state.Change{Kind: state.CommandDone, Session: session, Ino: f.ino, Code: code}, f.view)
	}

	noteResult(distant, state.Exists)
	noteResult(other, state.OK)
	r.DropExpired(int64(reservationTime) - 1)
	mustBeReserved(true, "before the host's request")
	noteResult(distant, state.OK)
	r.DropExpired(0)
	mustBeReserved(false, "after the host's request")

	noteResult(distant, state.Exists)
	r.DropExpired(int64(reservationTime))
	mustBeReserved(false, "after the reservation time")
}
