package lockd

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// recallingCluster stands in for the host and the proposer of a nodeChanger. It answers every
// command with state.Recalling until isReleased is set.
type recallingCluster struct {
	nodeChangerHost // a removal needs only unlock
	core            *core
	isReleased      atomic.Bool
}

func (r *recallingCluster) unlock() { r.core.mu.Unlock() }

func (r *recallingCluster) execute(*Call, *statepb.Command, *pendingCommand, waitLimits) (Result, error) {
	if r.isReleased.Load() {
		return Result{}, nil
	}
	return Result{}, state.Recalling
}

func TestRemovalEndsAsSoonAsARecallIsAnswered(t *testing.T) {
	const answerTime = 300 * time.Millisecond
	for name, test := range map[string]struct {
		answer   state.Change
		want     error
		wantTime time.Duration
	}{
		"released":                {state.Change{Kind: state.HostLowered}, nil, answerTime},
		"in use":                  {state.Change{Kind: state.HostRefused}, ErrBusy, answerTime},
		"only a try-lock refused": {state.Change{Kind: state.HostRefused, Wanted: queue.EX}, ErrBusy, maxRecallWait},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c := newTestCore()
				test.answer.Ino = c.create(t, &statepb.Make{Parent: state.Root, Name: []byte("file")})
				cluster := &recallingCluster{core: c.core}
				nc := &nodeChanger{
					core:     c.core,
					host:     cluster,
					table:    c.newTable(),
					session:  &session{},
					proposer: cluster,
					recalls:  make(map[*recallWatch]struct{}),
				}
				time.AfterFunc(answerTime, func() {
					cluster.isReleased.Store(test.want == nil)
					c.mu.Lock()
					defer c.mu.Unlock()
					nc.handleRecallResponse(&test.answer, c.View())
				})

				start := time.Now()
				_, err := nc.remove(nil, &statepb.Remove{Parent: state.Root, Name: []byte("file")})
				if took := time.Since(start); err != test.want || took != test.wantTime {
					t.Errorf("remove returned %v after %v, want %v after %v", err, took, test.want, test.wantTime)
				}
			})
		})
	}
}
