package daemon

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// shareOptions are the limit of client memory, and the limits for each user but root. 0 is the
// default.
type shareOptions struct {
	memory, userMemory, userBytes     input.Size
	userNodes, userLocks, userWaiters int
}

func (o *shareOptions) register(f *pflag.FlagSet) {
	f.Var(&o.memory, "max-client-memory",
		"keep at most `SIZE` for open files and waiting requests (default 1KiB for each of --max-locks, at least 4GiB)")
	f.IntVar(&o.userNodes, "max-user-nodes", 0, "cluster: let each user but root own `N` files and directories; 0: no limit")
	f.Var(&o.userBytes, "max-user-bytes", "cluster: let each user but root own `SIZE` of values and attributes; 0: no limit")
	f.IntVar(&o.userLocks, "max-user-locks", 0, "let each user but root have `N` of --max-locks; 0: no limit")
	f.IntVar(&o.userWaiters, "max-user-waiters", 0, "let each user but root have `N` of --max-waiters; 0: no limit")
	f.Var(&o.userMemory, "max-user-client-memory", "let each user but root have `SIZE` of --max-client-memory (default half)")
}

// clusterLimits returns the given limits of the cluster, or nil if none is given.
func (o *shareOptions) clusterLimits(given func(flag string) bool) *statepb.SetLimits {
	var l statepb.SetLimits
	if given("max-user-nodes") {
		l.UserNodes = cmp.Or(uint64(o.userNodes), state.NoUserLimit)
	}
	if given("max-user-bytes") {
		l.UserBytes = cmp.Or(uint64(o.userBytes), state.NoUserLimit)
	}
	if l.UserNodes == 0 && l.UserBytes == 0 {
		return nil
	}
	return &l
}

// hostLimits returns the limits of this host.
func (o *Options) hostLimits() lockd.Limits {
	return lockd.Limits{
		Locks: o.MaxLocks, Waiters: o.MaxWaiters, Memory: int(o.shares.memory),
		UserLocks: o.shares.userLocks, UserWaiters: o.shares.userWaiters, UserMemory: int(o.shares.userMemory),
	}
}

// uselessUserLimits returns a warning for each limit of a user that is above the limit of the host.
// An equal limit is the way to turn one off.
func (o *Options) uselessUserLimits() (warnings []string) {
	l := o.hostLimits()
	for _, x := range []struct {
		name       string
		user, host int
	}{
		{"locks", l.UserLocks, l.Locks}, {"waiters", l.UserWaiters, l.Waiters}, {"client-memory", l.UserMemory, l.ClientMemory()},
	} {
		if x.user > x.host {
			warnings = append(warnings, fmt.Sprintf("--max-user-%s is above --max-%[1]s, so one user can use up the limit of this host", x.name))
		}
	}
	return warnings
}

// minClientMemory is the least limit of client memory. Below it even lockfs status could fail.
const minClientMemory = 1 << 20

// checkMemory returns an error if a limit of client memory is lowered below what programs use at
// present. They would keep it, and could leave nothing to the others or to root.
func (h *handover) checkMemory(limit quota.Limit) error {
	if limit.Total >= h.MemoryLimit.Total && limit.PerUser >= h.MemoryLimit.PerUser {
		return nil
	}
	ledger := memory.NewLedger(limit)
	// root may use the reserve, so it comes last
	for _, uid := range slices.Backward(slices.Sorted(maps.Keys(h.Memory))) {
		if used := h.Memory[uid]; ledger.Take(uid, used) != nil {
			return fmt.Errorf("the %d KiB of client memory that user %d has do not fit into the new --max-client-memory and "+
				"--max-user-client-memory; give more, or end its programs first", used>>10, uid)
		}
	}
	ledger = memory.NewLedger(limit)
	for _, uid := range slices.Sorted(maps.Keys(h.RemovedValues)) {
		if used := h.RemovedValues[uid]; ledger.TrySet(&memory.Charge{UID: uid, Kind: memory.RemovedValues}, used) != nil {
			return fmt.Errorf("the %d KiB of removed files that user %d has open do not fit into their share of the new "+
				"--max-client-memory and --max-user-client-memory; give more, or end its programs first", used>>10, uid)
		}
	}
	return nil
}

// setLimits changes the given limits of the cluster. Those for each user may have to wait for the
// format level: see setWaitingLimits.
func (d *daemon) setLimits() error {
	if err := d.proposeLimits(d.o.limits); err != nil || d.o.userLimits == nil {
		return err
	}
	d.userLimitsWait.Store(true)
	if !d.host.View().HasUserLimits() {
		d.log.Warn("--max-user-nodes and --max-user-bytes count once the cluster has format level 4; see lockfs upgrade")
	} else if d.userLimitsWait.Swap(false) {
		return d.proposeLimits(d.o.userLimits)
	}
	return nil
}

// setWaitingLimits is called with every applied entry. It sets the limits for each user as soon as
// the cluster can have them. Its goroutine ends within --op-timeout.
func (d *daemon) setWaitingLimits(uint64, []state.Change, []any) {
	if d.userLimitsWait.Load() && d.host.View().HasUserLimits() && d.userLimitsWait.Swap(false) {
		go func() {
			if err := d.proposeLimits(d.o.userLimits); err != nil {
				d.log.Error("--max-user-nodes and --max-user-bytes are not set; run lockfs reload", "err", err)
			}
		}()
	}
}

func (d *daemon) proposeLimits(l *statepb.SetLimits) error {
	if l == nil {
		return nil
	}
	before := d.host.View().Limits()
	if _, err := d.host.Execute(nil, &statepb.Command{Op: &statepb.Command_SetLimits{SetLimits: l}}); err != nil {
		return fmt.Errorf("set the cluster's limits: %w", err)
	}
	if now := d.host.View().Limits(); now != before {
		d.log.Info("the settings of this host have changed the limits of the cluster", "before", before, "now", now)
	}
	return nil
}
