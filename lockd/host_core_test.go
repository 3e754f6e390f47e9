package lockd

import (
	"log/slog"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// testCore lets a test run one component without a Host. The test applies the log entries.
type testCore struct {
	*core
	state *state.State
}

func newTestCore() testCore {
	cfg := Config{
		Name:   "host1",
		BootID: "boot",
		Logger: slog.New(slog.DiscardHandler),
		Now:    func() int64 { return time.Now().UnixNano() },
	}.withDefaults()
	c := testCore{
		core: &core{
			cfg:     cfg,
			log:     cfg.Logger,
			memory:  memory.NewLedger(quota.Limit{Total: uint64(cfg.Limits.Memory)}),
			stopped: make(chan struct{}),
			phase:   phaseRunning,
		},
		state: state.New(),
	}
	c.view.Store(c.state.View())
	return c
}

// apply applies one log entry, and returns its changes.
func (c testCore) apply(t *testing.T, commands ...*statepb.Command) []state.Change {
	t.Helper()
	changes, err := c.state.Apply(c.View().Index()+1, state.EncodeEntry(commands))
	if err != nil {
		t.Fatal(err)
	}
	c.view.Store(c.state.View())
	return changes
}
