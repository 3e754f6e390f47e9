package lockd

import (
	"log/slog"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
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
		state: statetest.New(),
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

// create creates a file or directory in a session of its own, and returns its inode number.
func (c testCore) create(t *testing.T, op *statepb.Make) uint64 {
	t.Helper()
	c.apply(t, &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Nonce: c.View().Index()}}})
	c.apply(t, &statepb.Command{Session: c.View().Index(), Seq: 1, Op: &statepb.Command_Make{Make: op}})
	n := c.View().Lookup(op.Parent, string(op.Name))
	if n == nil {
		t.Fatalf("%s was not created", op.Name)
	}
	return n.Ino
}

func (c testCore) newTable() *table.Table { return table.New(table.Config{Tree: viewTree{c.core}}) }

// newProposer returns a proposer whose goroutine is not running, so its commands stay queued.
func (c testCore) newProposer() *proposer {
	p := &proposer{core: c.core}
	p.remote = &remoteNotices{core: c.core, proposer: p}
	return p
}
