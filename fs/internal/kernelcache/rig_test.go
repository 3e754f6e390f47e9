package kernelcache

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/sizes"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

const (
	thisMount  = "this mount"
	otherMount = "another mount"
	aliasBit   = 1 << 40 // each file has one alias, whose node ID is the file's with this bit
)

// failer is the part of testing.T and rapid.T that a rig uses.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// rig feeds a Tracker from a real state machine, and is the Tracker's Host and Mount.
type rig struct {
	t       failer
	state   *state.State
	view    *state.View
	seq     uint64
	start   time.Time
	deleted []uint64 // the arguments of NoteDeletion

	tracker *Tracker
	queue   *invalidation.Queue // not started, so it keeps what it gets
	emitter *inotify.Emitter    // likewise; nil unless watch was called
	sizes   sizes.StaleSet
}

func newRig(t failer) *rig {
	r := &rig{t: t, state: state.New(), start: time.Now()}
	r.view = r.state.View()
	r.applyToState(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "a", Nonce: 1}}})
	r.applyToState(&statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: state.NewestLevel}}})
	r.newTracker()
	return r
}

func (r *rig) View() *state.View              { return r.view }
func (r *rig) Now() time.Duration             { return time.Hour + time.Since(r.start) }
func (r *rig) AwaitObservers(func())          {}
func (r *rig) IsLockName(name string) bool    { return name == state.LockName }
func (r *rig) AliasesOf(node uint64) []uint64 { return []uint64{node | aliasBit} }
func (r *rig) IsOpen(uint64) bool             { return false }
func (r *rig) IsAliasOpen(uint64) bool        { return false }
func (r *rig) NoteDeletion(ino uint64)        { r.deleted = append(r.deleted, ino) }

func (r *rig) newTracker() {
	r.tracker = New(Options{Host: r, Mount: r, Sizes: &r.sizes, Origin: thisMount})
	r.queue = invalidation.New(func(*invalidation.Invalidation) {})
	r.tracker.Connect(r.queue, nil)
}

// reload replaces the Tracker with one that has seen none of the earlier replies.
func (r *rig) reload() {
	r.tracker.Flush()
	pending := r.queue.Pending()
	r.newTracker()
	r.queue.Add(pending)
	r.tracker.AssumeAllCached(time.Hour)
}

// watch makes the Tracker report inotify events.
func (r *rig) watch(t *testing.T) {
	emitter, err := inotify.New(inotify.Options{Tree: r.tracker.Tree(), Logger: slog.Default()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(emitter.Close)
	r.emitter = emitter
	r.tracker.Connect(r.queue, emitter)
}

func (r *rig) applyToState(cmd *statepb.Command) []state.Change {
	r.t.Helper()
	index := r.view.Index() + 1
	cmd.TimeUnixNs = int64(index)
	changes, err := r.state.Apply(index, state.EncodeEntry([]*statepb.Command{cmd}))
	if err != nil {
		r.t.Fatalf("Apply: %v", err)
	}
	r.view = r.state.View()
	return changes
}

// apply applies a command, which may fail, and returns the inode number from its result.
func (r *rig) apply(origin any, cmd *statepb.Command) uint64 {
	r.t.Helper()
	r.seq++
	cmd.Session = 1
	cmd.Seq = r.seq
	changes := r.applyToState(cmd)
	r.tracker.HandleEntry(r.view.Index(), changes, slices.Repeat([]any{origin}, len(changes)))
	return changes[len(changes)-1].Ino
}

func makeCommand(op *statepb.Make) *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_Make{Make: op}}
}

func removeCommand(dir uint64, name string, isDir bool) *statepb.Command {
	op := &statepb.Remove{Parent: dir, Name: []byte(name), Dir: isDir}
	return &statepb.Command{Op: &statepb.Command_Remove{Remove: op}}
}

func renameCommand(from, to inotify.Name) *statepb.Command {
	op := &statepb.Rename{Parent: from.Parent, Name: []byte(from.Name), NewParent: to.Parent, NewName: []byte(to.Name), Posix: true}
	return &statepb.Command{Op: &statepb.Command_Rename{Rename: op}}
}

func commitCommand(ino uint64, value string) *statepb.Command {
	op := &statepb.Commit{Ino: ino, Posix: true, Change: &statepb.Commit_Whole{Whole: []byte(value)}}
	return &statepb.Command{Op: &statepb.Command_Commit{Commit: op}}
}

func chmodCommand(ino uint64, perm uint32) *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: ino, Perm: &perm}}}
}

func inRoot(name string) inotify.Name { return inotify.Name{Parent: state.Root, Name: name} }

// createFile makes a file through another mount.
func (r *rig) createFile(dir uint64, name string) uint64 {
	return r.apply(otherMount, makeCommand(&statepb.Make{Parent: dir, Name: []byte(name)}))
}

// createDir makes a directory in the root through another mount.
func (r *rig) createDir(name string) uint64 {
	return r.apply(otherMount, makeCommand(&statepb.Make{Parent: state.Root, Name: []byte(name), Dir: true}))
}

// takeInvalidations returns the queued invalidations, and empties the queue. The Tracker's timers
// must be on a fake clock.
func (r *rig) takeInvalidations() []invalidation.Pending {
	pending := r.queue.Pending()
	r.queue = invalidation.New(func(*invalidation.Invalidation) {})
	r.tracker.Connect(r.queue, r.emitter)
	return pending
}
