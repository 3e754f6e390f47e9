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

// Format is the newest version of the reload protocol, including all data nested in its messages.
// Two daemons use the highest version that both support. Fields may be added without a new version,
// because encoding/gob ignores unknown fields.
const Format = 2

// Request is the first message of a reload, in which the new daemon describes itself.
type Request struct {
	Version string
	Format  uint32 // the highest Format that it supports
	Level   uint32 // the highest log format level that it supports
	Mounts  []MountName

	Instance string // see settings.Options
}

// MountName identifies a mount by its mount view and mount point.
type MountName struct{ View, Dir string }

func (m MountName) String() string { return m.View + ":" + m.Dir }

// MountNames returns the mounts configured in o, in order.
func MountNames(o *settings.Options) (list []MountName) {
	for _, m := range o.Mounts {
		list = append(list, MountName{m.View.String(), m.Dir})
	}
	return list
}

// A Response is the old daemon's reply to a Request. It says whether the old daemon accepts the
// reload.
type Response struct {
	Refused string // the reason for refusing; empty if accepted
	Do      string // advice for the user

	TryAgain   bool // the refusal is temporary
	Superseded bool // the requesting instance has already handed over to a newer one

	Format  uint32 // the Format of all following messages
	Version string
	Name    string // the host's name
	Host    string // the host's ID
	Cluster string // the cluster ID
	Secrets string // fingerprints of the host's secrets
}

// Errors returned by Response.Reason.
var (
	ErrTryAgain   = errors.New("try again")
	ErrSuperseded = errors.New("a later container serves the mounts")
)

// Reason returns ErrSuperseded or ErrTryAgain if the response refuses the reload for one of those
// reasons. Otherwise it returns nil.
func (a *Response) Reason() error {
	switch {
	case a.Superseded:
		return ErrSuperseded
	case a.TryAgain:
		return ErrTryAgain
	}
	return nil
}

// Report is the new daemon's reply after receiving the state or the handover. Failed says why the
// data could not be used, and is empty on success.
type Report struct{ Failed string }

// Handover is the message that the old daemon sends once it has suspended its mounts. Together with
// a snapshot of the state that was sent earlier, it gives the new daemon everything needed to take
// over.
//
// The descriptors of the mounts' FUSE devices accompany the message, in the order of Mounts. Slice
// fields that can be long are sent afterwards, as separate messages (see long_lists.go).
type Handover struct {
	Failed  string          // if set, why there is no handover; the old daemon keeps running
	Entries []cluster.Entry // the log entries applied since the state was sent
	// State is a complete snapshot of the replicated state. It is sent instead of Entries if the
	// log has already discarded some of the entries.
	State       []byte
	Host        lockd.Handover
	Mounts      []fs.Handover
	Fence       fence.Handover
	PausedSince int64    // when the pause started, in CLOCK_BOOTTIME nanoseconds
	Former      []string // the --instance IDs that have already handed over
	// Clock is the value of the state's clock. ClockSeenAt is a time, measured by CLOCK_BOOTTIME,
	// at which the clock had already reached that value.
	Clock, ClockSeenAt time.Duration

	MemoryLimit   quota.Limit    // the old daemon's limit on client memory
	Memory        map[uint32]int // client memory in use, by UID
	RemovedValues map[uint32]int // client memory used for removed files, by UID
}

// ClockReading returns the old daemon's last reading of the state's clock.
func (h *Handover) ClockReading() cluster.ClockReading {
	age := boottime.Now() - h.ClockSeenAt // read first, so that a delay can only make SeenAt later
	return cluster.ClockReading{Value: h.Clock, SeenAt: time.Now().Add(-age)}
}

// ApplyEntries brings the state that was sent at the start of the reload up to date. It applies the
// handover's log entries to s and returns s. If the handover contains a complete snapshot instead,
// ApplyEntries returns the state from that snapshot.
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

// CheckMemory returns an error if the new settings lower a limit on client memory below the amount
// in use. A reload does not close open files or cancel waiting requests, so their memory stays
// charged. Existing users could then take up the whole of a lower limit, leaving nothing for other
// users or for root.
func (h *Handover) CheckMemory(limit quota.Limit) error {
	if limit.Total >= h.MemoryLimit.Total && limit.PerUser >= h.MemoryLimit.PerUser {
		return nil
	}

	ledger := memory.NewLedger(limit)
	// Charge root last, because only root may use the reserve.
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

// Decision is the old daemon's final message in a reload. If Serve is true, the reload is
// irreversible and the new daemon starts serving. Otherwise the reload has failed, and the new
// daemon must not serve.
type Decision struct{ Serve bool }
