package takeover

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/fence"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

// Format is the format of these messages, and of everything in them. Both sides use the highest
// that both know. Fields may be added within a format, since encoding/gob ignores those that the
// other side does not know.
const Format = 2

// Request describes the next run.
type Request struct {
	Version string
	Format  uint32 // highest Format
	Level   uint32 // highest format level of the log
	Mounts  []MountName

	Instance      string // see settings.Options
	FeedsWatchdog bool   // it tells the service manager that it is alive
}

// MountName names a mount of a daemon.
type MountName struct{ View, Dir string }

func (m MountName) String() string { return m.View + ":" + m.Dir }

// MountNames returns the mounts of the options.
func MountNames(o *settings.Options) (list []MountName) {
	for _, m := range o.Mounts {
		list = append(list, MountName{m.View.String(), m.Dir})
	}
	return list
}

// Response accepts or refuses the next run.
type Response struct {
	Refused string // why; empty: accepted
	Do      string // what the user can do

	TryAgain   bool // it was refused for this moment only
	Superseded bool // the instance has handed over to the running daemon before

	Format  uint32 // of all that follows
	Version string
	Name    string // of the host
	Host    string // ID of the host
	Cluster string // ID of its cluster; empty before version 0.4
	Secrets string // fingerprints of its secrets
}

// These errors are the reason of a take-over that was refused.
var (
	ErrTryAgain   = errors.New("try again")
	ErrSuperseded = errors.New("a later container serves the mounts")
)

// Reason returns the error that a refusal wraps, or nil.
func (a *Response) Reason() error {
	switch {
	case a.Superseded:
		return ErrSuperseded
	case a.TryAgain:
		return ErrTryAgain
	}
	return nil
}

// Report says whether the next run could use what it has just received.
type Report struct{ Failed string }

// Handover is all that the next run needs beside the state that was sent before. The devices of the
// mounts come with it, in the order of Mounts. Its long lists follow it: see long_lists.go.
type Handover struct {
	Failed  string          // why there is none; the running daemon goes on
	Entries []cluster.Entry // since the state that was sent
	// the whole state instead, if these entries are no longer in the log
	State       []byte
	Host        lockd.Handover
	Mounts      []fs.Handover
	Fence       fence.Handover
	PausedSince int64 // CLOCK_BOOTTIME
	Former      []string
	// The state's clock, and the CLOCK_BOOTTIME by which it had that value; 0 before version 0.7.
	Clock, ClockSeenAt time.Duration

	MemoryLimit   quota.Limit    // of client memory
	Memory        map[uint32]int // in use, by user; nil before version 0.4
	RemovedValues map[uint32]int // the client memory for removed files, by user
}

// ClockReading returns the state's clock as the running daemon saw it.
func (h *Handover) ClockReading() cluster.ClockReading {
	if h.ClockSeenAt == 0 {
		return cluster.ClockReading{}
	}
	age := boottime.Now() - h.ClockSeenAt // read first, so that a delay can only make SeenAt later
	return cluster.ClockReading{Value: h.Clock, SeenAt: time.Now().Add(-age)}
}

// ApplyEntries brings the state up to date.
func (h *Handover) ApplyEntries(s *state.State) (*state.State, error) {
	if h.State != nil {
		return state.ReadSnapshot(bytes.NewReader(h.State))
	}
	for _, e := range h.Entries {
		if _, err := s.Apply(e.Index, e.Data); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// CheckMemory returns an error if a limit of client memory is lowered below what programs use at
// present. They would keep it, and could leave nothing to the others or to root.
func (h *Handover) CheckMemory(limit quota.Limit) error {
	if limit.Total >= h.MemoryLimit.Total && limit.PerUser >= h.MemoryLimit.PerUser {
		return nil
	}
	ledger := memory.NewLedger(limit)
	// root may use the reserve, so it comes last
	for _, uid := range slices.Backward(slices.Sorted(maps.Keys(h.Memory))) {
		if used := h.Memory[uid]; ledger.Take(uid, used) != nil {
			return fmt.Errorf("the %d KiB of client memory used by user %d exceed the new --max-client-memory or --max-user-client-memory; "+
				"raise the limits, or stop that user's programs first", used>>10, uid)
		}
	}
	ledger = memory.NewLedger(limit)
	for _, uid := range slices.Sorted(maps.Keys(h.RemovedValues)) {
		if used := h.RemovedValues[uid]; ledger.TrySet(&memory.Charge{UID: uid, Kind: memory.RemovedValues}, used) != nil {
			return fmt.Errorf("the %d KiB of removed files that user %d has open exceed their share of the new --max-client-memory "+
				"and --max-user-client-memory; raise the limits, or stop that user's programs first", used>>10, uid)
		}
	}
	return nil
}

// Decision makes the next run the one that serves.
type Decision struct{ Serve bool }
