package discovery

import (
	"context"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/fs/client"
)

// awaitLatestState waits until this host has caught up with its cluster, or ctx is done. A follower
// may start from an old state, because the next one corrects it, but watch --once has no next state.
func (w *watcher) awaitLatestState(ctx context.Context) {
	for {
		m, _, err := control.Find("watch", w.path)
		if err != nil || m.DescribeStaleView() == "" {
			return // the source reports what is wrong with the path
		}
		w.noteOutage(client.ErrDisconnected)
		if !pause(ctx, retryPause) {
			return
		}
	}
}
