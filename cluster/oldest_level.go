package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// A daemon of this version serves no programs below state.OldestServedLevel:
//
//	it reloads into such a cluster                 the reload is refused           checkLevelForReload
//	it starts while an older version is running    it waits for lockfs upgrade     Node.AwaitServedLevel
//	it starts after all hosts were stopped         the leader raises the level     upgrader.raiseStoppedCluster
//
// A daemon that starts must wait instead of exiting, because a leader of the previous release
// raises the level only while every member responds.

// checkLevelForReload returns an error if this version could not serve the running daemon's mounts.
func checkLevelForReload(view *state.View) error {
	if view.Level() >= state.OldestServedLevel {
		return nil
	}
	return &kindError{ErrRefused, fmt.Sprintf("the cluster has format level %d, and this version needs level %d; "+
		"run lockfs upgrade --now, and then reload again", view.Level(), state.OldestServedLevel)}
}

// raiseRetryPeriod is how often a host that waits for state.OldestServedLevel tries to raise it.
const raiseRetryPeriod = time.Second

// AwaitServedLevel waits until the cluster has state.OldestServedLevel. While this host leads, it
// raises the level as soon as that ends no older daemon's chance of a downgrade. Call it after
// CheckMemberVersions, so that a host that is refused leaves the cluster as it was.
func (n *Node) AwaitServedLevel(ctx context.Context) error {
	for n.replica.view().Level() < state.OldestServedLevel {
		if n.replica.isLeading() {
			if err := n.upgrader.raiseStoppedCluster(ctx); err != nil {
				n.log.Debug("the format level cannot be raised yet", "err", err)
			}
		}
		n.upgrader.awaitLevel(ctx, state.OldestServedLevel, raiseRetryPeriod)

		if err := n.Err(); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// awaitLevel returns once this host has applied the given format level, or after the timeout.
func (u *upgrader) awaitLevel(ctx context.Context, level uint32, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for view := u.replica.view(); view.Level() < level; view = u.replica.view() {
		if u.replica.appliedWaiters.Wait(ctx, view.Index()+1, u.replica.stateIndex) != nil {
			return
		}
	}
}

// raiseStoppedCluster raises the format level to state.OldestServedLevel, unless an older version
// is running. It runs on the leader.
//
// Unlike raiseLevel, it waits for a member that is down only until that member's session has expired,
// because nobody has a mount through which an operator could remove it. Such a member is refused if
// it returns with a version that cannot read the new level.
func (u *upgrader) raiseStoppedCluster(ctx context.Context) error {
	members := u.roster.members()
	var voterNames []string
	for _, id := range u.roster.voters() {
		voterNames = append(voterNames, members[string(id)].Name)
	}
	hosts := u.queryFormatLevel(ctx).Hosts
	view := u.replica.view()
	mayHoldLocks := func(name string) bool { return hasSession(view, name) }
	if err := checkOldVersionsHaveStopped(hosts, voterNames, mayHoldLocks); err != nil {
		return err
	}

	done, err := u.membership.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := u.membership.proposeLevel(state.OldestServedLevel); err != nil {
		return err
	}
	u.logRaisedLevel(state.OldestServedLevel)
	return nil
}

// checkOldVersionsHaveStopped returns an error if a host may be running the previous release or an
// older one. A silent host may be, for as long as it has a session. A majority of the voters must also
// have responded, or the silent hosts could be the ones that have elected this leader.
func checkOldVersionsHaveStopped(hosts []HostProgram, voterNames []string, mayHoldLocks func(name string) bool) error {
	hasResponded := map[string]bool{}
	for _, h := range hosts {
		hasResponded[h.Host] = h.Reads != 0
		mayBeRunning := hasResponded[h.Host] || mayHoldLocks(h.Host)
		if mayBeRunning && isBefore(h.Version, oldestMinorVersion+1) {
			return fmt.Errorf("%s may be running version %s", h.Host, h.Version)
		}
	}

	responses := 0
	for _, name := range voterNames {
		if hasResponded[name] {
			responses++
		}
	}
	if responses <= len(voterNames)/2 {
		return fmt.Errorf("only %d of %d voters respond", responses, len(voterNames))
	}
	return nil
}
