package cluster

import (
	"errors"
	"io"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// viewWithHosts returns a view that contains the host list, if possible. After a restart without a
// quorum, the list may exist only in log entries that have not been applied. The view is then built
// by replaying the whole log on a copy of the state.
func (r *replica) viewWithHosts() *state.View {
	view := r.view()
	for range view.Hosts() {
		return view
	}
	if r.contactLostAt().IsZero() {
		return view
	}
	if cached := r.hostsAtLogEnd.Load(); cached != nil {
		return cached
	}
	if end, err := r.replayLog(); err == nil {
		r.hostsAtLogEnd.Store(end.View)
		return end.View
	}
	return view
}

// replayLog returns the state that results from applying every entry in this host's log, committed
// or not. It fails if this host is in contact with a leader, because the leader might have changed
// the log during the replay.
func (r *replica) replayLog() (*storage.Replay, error) {
	end := r.logEnd()
	if end.index == 0 {
		return nil, storage.ErrNothingStored
	}
	replay, err := r.replayUpTo(end)
	if err == nil && r.contactLostAt().IsZero() {
		return nil, errors.New("lockfs: the cluster has a leader again; try again")
	}
	return replay, err
}

// replayUpTo returns the state that results from applying the log up to the given entry. It works
// on a copy, so this host's state is unchanged.
func (r *replica) replayUpTo(end logEnd) (*storage.Replay, error) {
	snapshot := r.data.Stats().SnapshotIndex // read first, so that the view is at least as new
	view := r.machine.View()
	entries, err := r.entriesAfter(max(snapshot, view.Index()), end.index)
	if err != nil {
		return nil, err
	}

	position := storage.LogPosition{Term: end.term, Index: end.index}
	replay := &storage.Replay{View: view, End: position}
	if len(entries) > 0 {
		s, err := copyState(view)
		if err != nil {
			return nil, err
		}
		replay = storage.NewReplay(s, position)
	}

	for _, e := range entries {
		if err := replay.Apply(e.Index, e.Data); err != nil {
			return nil, err
		}
	}
	return replay, nil
}

// copyState returns a mutable deep copy of the state in v.
func copyState(v *state.View) (*state.State, error) {
	r, w := io.Pipe()
	go func() {
		_, err := v.WriteTo(w)
		w.CloseWithError(err)
	}()
	defer r.Close()
	return state.ReadSnapshot(r)
}
