package permission

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func deadlockOf(uid uint32, waitsFor, blockedAt uint64) *state.DeadlockRecord {
	report := func(ino uint64) *state.Report {
		return &state.Report{ReportKey: state.ReportKey{Ino: ino}, ReportDetails: &state.ReportDetails{Process: state.Process{UID: uid}}}
	}
	return &state.DeadlockRecord{Members: []state.DeadlockMember{{Wait: report(waitsFor), Blocker: report(blockedAt)}}}
}

// Each mode is given to a file and to its grandparent directory.
func TestVisibilityAgreesWithTheModel(t *testing.T) {
	host, _, stop, err := lockdtest.Start(lockd.Config{})
	fixture.Must(t, err)
	defer stop()
	create := func(parent uint64, name string, isDir bool, perm uint32) uint64 {
		op := &statepb.Make{Parent: parent, Name: []byte(name), Dir: isDir, Perm: perm, Uid: fileOwner, Gid: fileGroup}
		result, err := host.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: op}})
		fixture.Must(t, err)
		return result.Ino
	}

	const removed = 1 << 30
	for perm := range uint32(0o1000) {
		top := create(state.Root, fmt.Sprint(perm), true, perm)
		ino := create(create(top, "open", true, 0o777), "file", false, perm)
		file := host.View().Node(ino)
		isPublic := true
		for _, user := range modelUsers {
			expect := func(what string, got, want bool) {
				if got != want {
					t.Fatalf("%s for %+v with the mode %03o = %v, want %v", what, user, perm, got, want)
				}
			}
			v := Visibility{Host: host, User: NewUser(user.uid, user.gid, user.groups)}
			isVisible := strings.Contains(lettersOf(perm, user.class), "x")
			isReadable := hasLetters(lettersOf(perm, user.class), "rx")
			isPublic = isPublic && isReadable

			expect("CanStat", v.CanStat(ino), isVisible)
			expect("CanStat of a removed file", v.CanStat(removed), user.class == "root")
			expect("CanRead", v.CanRead(file), isReadable)
			expect("CanSeeLocks", v.CanSeeLocks(ino), isReadable)
			expect("CanSeeLocks of a named file", v.Naming(ino).CanSeeLocks(ino), isVisible)
			expect("CanSeeLocks in a named directory", v.Naming(file.Parent).CanSeeLocks(ino), isVisible)
			expect("CanSeeLocks below the named top", v.Naming(top).CanSeeLocks(ino), isReadable)
			expect("CanSeeLocks of a directory", v.CanSeeLocks(top), isReadable)
			expect("CanSeeLocks of a named directory", v.Naming(top).CanSeeLocks(top), isVisible)
			inRoot := []*state.Node{host.View().Node(state.Root)}
			expect("CanSeeNotice of a directory's lock", v.CanSeeNotice(notice.Granted, top, inRoot), isReadable)
			expect("CanSeeNotice of a directory's name", v.CanSeeNotice(notice.Created, top, inRoot), true)
			gone := PastLock{Path: fmt.Sprintf("/%d/gone", perm), Parent: top}
			expect("CanSeeHistory", v.CanSeeHistory("", gone), isReadable)
			expect("CanSeeHistory of a named file", v.CanSeeHistory(gone.Path, gone), isVisible)
			expect("CanSeeDeadlock of a wait", v.CanSeeDeadlock(deadlockOf(0, ino, state.Root)), isReadable)
			expect("CanSeeDeadlock of a blocker", v.CanSeeDeadlock(deadlockOf(0, state.Root, ino)), isReadable)
			expect("CanSeeDeadlock of one's own", v.CanSeeDeadlock(deadlockOf(user.uid, ino, ino)), isVisible)
			found, _ := v.Resolve(fmt.Sprintf("/%d/open/file", perm))
			expect("Resolve", found != nil, isVisible)
			_, isHidden := v.Resolve(fmt.Sprintf("/%d/missing/file", perm))
			expect("Resolve hides a missing file", isHidden, !isVisible)
		}
		if got := (&Checker{Host: host}).PublicVisibility().CanRead(file); got != isPublic {
			t.Fatalf("everybody can read with the mode %03o = %v, want %v", perm, got, isPublic)
		}
	}
}
