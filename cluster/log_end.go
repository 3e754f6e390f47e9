package cluster

import (
	"errors"
	"io"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// viewWithHosts returns a view that lists the hosts. After a restart without a majority, the state
// may lack them while the log has them.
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

// replayLog returns the state with every entry of this host's log. The log must not change
// meanwhile, which only a leader can cause.
func (r *replica) replayLog() (*storage.Replay, error) {
	end := r.logEnd()
	if end.index == 0 {
		return nil, storage.ErrNothingStored
	}
	replay, err := r.replayUpTo(end)
	if err == nil && r.contactLostAt().IsZero() {
		return nil, errors.New("lockfs: the cluster has a leader again; try once more")
	}
	return replay, err
}

// replayUpTo returns the state with the entries up to end. It does not change this host's state.
func (r *replica) replayUpTo(end logEnd) (*storage.Replay, error) {
	snapshot := r.data.Stats().SnapshotIndex // before the view, which has at least its entries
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

// copyState returns a state that can be changed without an effect on the one that the view is of.
func copyState(v *state.View) (*state.State, error) {
	r, w := io.Pipe()
	go func() {
		_, err := v.WriteTo(w)
		w.CloseWithError(err)
	}()
	defer r.Close()
	return state.ReadSnapshot(r)
}
