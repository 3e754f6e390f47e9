package kernelcache

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// The sleeps in this file take fake time.

// wantNameEvents checks all events so far that add a name (+name) or remove one (-name).
func (r *rig) wantNameEvents(want ...string) {
	r.t.Helper()
	synctest.Wait()
	var got []string
	for _, d := range r.emitter.Export().Names {
		switch {
		case d.Name.Name == "": // IN_DELETE_SELF
		case d.Actual.Ino != 0:
			got = append(got, "+"+d.Name.Name)
		default:
			got = append(got, "-"+d.Name.Name)
		}
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("events = %q, want %q", got, want)
	}
}

func TestWatchersGetWhatTheKernelHasNotReported(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.watch(t)
		r.apply(thisMount, makeCommand(&statepb.Make{Parent: state.Root, Name: []byte("own")}))
		r.wantNameEvents()

		r.createFile(state.Root, "new")
		r.apply(otherMount, renameCommand(inRoot("new"), inRoot("own")))
		r.wantNameEvents("+new", "-new", "+own") // rename(2) reports no removal of what it replaces
	})
}

// runWithKey runs a test just after another mount has created a key in an ephemeral directory.
func runWithKey(t *testing.T, test func(r *rig, dir, key uint64)) {
	faketime.Test(t, func(t *testing.T) {
		r := newRig(t)
		dir := r.createDir("keys")
		op := &statepb.SetXattr{Ino: dir, Name: []byte(state.XattrEphemeral), Value: []byte("1")}
		r.apply(otherMount, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
		r.tracker.NoteDir(dir)
		r.takeInvalidations()
		r.watch(t)
		test(r, dir, r.createKey(dir, "key"))
	})
}

func (r *rig) createKey(dir uint64, name string) uint64 {
	return r.apply(otherMount, makeCommand(&statepb.Make{Parent: dir, Name: []byte(name), Perm: 0o644 | state.KeyHint}))
}

func TestShortLivedKeyShowsOnlyInItsDirectory(t *testing.T) {
	runWithKey(t, func(r *rig, dir, key uint64) {
		faketime.Sleep(announceAfter - time.Millisecond)
		r.apply(otherMount, removeCommand(dir, "key", false))
		if r.tracker.AnnounceKey(key) || !slices.Equal(r.deleted, []uint64{key}) {
			r.t.Fatalf("a reply may still include the deleted key; deletions = %v", r.deleted)
		}

		faketime.Sleep(2 * announceAfter)
		r.wantNameEvents()
		if events := r.emitter.Export().Events; len(events) != 1 || events[0].Node != dir || events[0].Events != inotify.Attrib {
			r.t.Fatalf("events = %+v, want IN_ATTRIB for directory %d", events, dir)
		}
		want := []invalidation.Pending{{Kind: invalidation.Inode, Ino: dir}}
		if got := r.queue.Pending(); !slices.Equal(got, want) {
			r.t.Fatalf("invalidations = %+v, want %+v", got, want)
		}
	})
}

func TestKeyThatIsNoticedBecomesAnOrdinaryFile(t *testing.T) {
	for name, notice := range map[string]func(r *rig, key uint64){
		"age":    func(*rig, uint64) { faketime.Sleep(2 * announceAfter) },
		"lookup": func(r *rig, key uint64) { r.tracker.AnnounceKey(key) },
		"change": func(r *rig, key uint64) { r.apply(otherMount, chmodCommand(key, 0o600)) },
		"reload": func(r *rig, _ uint64) { r.tracker.Flush() },
	} {
		t.Run(name, func(t *testing.T) {
			runWithKey(t, func(r *rig, dir, key uint64) {
				r.wantNameEvents()
				notice(r, key)
				r.wantNameEvents("+key")

				r.apply(otherMount, removeCommand(dir, "key", false))
				r.wantNameEvents("+key", "-key")
				r.wantNameInvalidated("key")
			})
		})
	}
}

func TestKeyThatIsCachedAsAbsentIsNotHidden(t *testing.T) {
	runWithKey(t, func(r *rig, dir, _ uint64) {
		r.tracker.NoteAbsent(dir, "awaited", time.Second)
		r.createKey(dir, "awaited")
		r.wantNameInvalidated("awaited")
	})
}

func (r *rig) wantNameInvalidated(name string) {
	r.t.Helper()
	pending := r.queue.Pending()
	if !slices.ContainsFunc(pending, func(p invalidation.Pending) bool { return p.Name == name }) {
		r.t.Fatalf("invalidations = %+v, want one for %q", pending, name)
	}
}
