package cluster

import (
	"errors"
	"fmt"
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
	if r.contactLost().IsZero() {
		return view
	}
	if cached := r.hostsAtLogEnd.Load(); cached != nil {
		return cached
	}
	if end, _, err := r.viewAtLogEnd(); err == nil {
		r.hostsAtLogEnd.Store(end)
		return end
	}
	return view
}

// viewAtLogEnd returns the state with every entry of this host's log. The log must not change
// meanwhile, which only a leader can cause.
func (r *replica) viewAtLogEnd() (*state.View, *storage.LogPosition, error) {
	snapshot := r.data.Stats().SnapshotIndex // before the view, which has at least its entries
	view, end := r.machine.View(), r.logEnd()
	if end.index == 0 {
		return nil, nil, storage.ErrNothingStored
	}
	entries, err := r.entriesAfter(max(snapshot, view.Index()), end.index)
	if err != nil {
		return nil, nil, err
	}
	if len(entries) > 0 {
		s, err := copyState(view)
		if err != nil {
			return nil, nil, err
		}
		for _, e := range entries {
			if _, err := s.Apply(e.Index, e.Data); err != nil {
				return nil, nil, fmt.Errorf("lockfs: apply entry %d: %w", e.Index, err)
			}
		}
		view = s.View()
	}
	if r.contactLost().IsZero() {
		return nil, nil, errors.New("lockfs: the cluster has a leader again; try once more")
	}
	return view, &storage.LogPosition{Term: end.term, Index: end.index}, nil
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
