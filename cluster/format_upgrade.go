package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// defaultLevelRaiseDelay is how long all members must have been running a version that supports the
// next format level before the leader raises the level by itself.
const defaultLevelRaiseDelay = time.Hour

// levelReviewPeriod is how often the leader checks whether it can raise the format level. If
// Config.levelRaiseDelay is shorter, the leader uses that interval instead.
const levelReviewPeriod = time.Minute

// upgrader finds out which format levels the members support, and raises the cluster's level.
type upgrader struct {
	*localHost
	replica    *replica
	roster     *roster
	membership *membership
}

// FormatLevel returns the format level as known from the local state and gossip, without contacting
// other hosts. The result therefore lacks the members' uptimes.
func (n *Node) FormatLevel() FormatLevel { return n.upgrader.formatLevel() }

func (u *upgrader) formatLevel() FormatLevel {
	reads := map[string]uint32{u.id(): state.NewestLevel}
	for _, m := range u.roster.otherHosts() {
		if m.State == gossip.Alive {
			reads[m.ID] = m.MaxFormatLevel
		}
	}
	var hosts []HostProgram
	for id, h := range u.roster.members() {
		hosts = append(hosts, HostProgram{Host: h.Name, Version: h.Version, Reads: reads[id]})
	}
	return newFormatLevel(u.replica.view().Level(), hosts)
}

// maxProgramRequests is the number of members that queryFormatLevel queries concurrently.
const maxProgramRequests = 32

// QueryFormatLevel asks every member which version it runs and which format levels it supports. It
// works without a leader.
func (n *Node) QueryFormatLevel(ctx context.Context) FormatLevel {
	return n.upgrader.queryFormatLevel(ctx)
}

func (u *upgrader) queryFormatLevel(ctx context.Context) FormatLevel {
	var (
		requests sync.WaitGroup
		slots    = make(chan struct{}, maxProgramRequests)
		mu       sync.Mutex
		hosts    []HostProgram
	)

	for id, h := range u.roster.members() {
		requests.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			p := HostProgram{Host: h.Name, Version: h.Version}
			if id == u.id() {
				p = HostProgram{h.Name, u.config.Version, state.NewestLevel, time.Since(u.startTime).Seconds()}
			} else if st, err := u.roster.fetchStatus(ctx, id); err == nil {
				p.Version, p.Reads = printable(st.Version), st.Reads
				p.Running = time.Duration(st.Running).Seconds()
			} else {
				u.log.Debug("a member does not report its version", "host", h.Name, "err", err)
			}

			mu.Lock()
			defer mu.Unlock()
			hosts = append(hosts, p)
		})
	}
	requests.Wait()

	f := newFormatLevel(u.replica.view().Level(), hosts)
	if f.Next != 0 && f.Obstacle == "" {
		for _, h := range hosts {
			f.Wait = max(f.Wait, u.config.levelRaiseDelay.Seconds()-h.Running)
		}
	}
	return f
}

// watchFormatLevel is the goroutine that raises the format level while this host is the leader. It
// exits once the cluster is at the newest level.
func (u *upgrader) watchFormatLevel() {
	for u.replica.view().Level() < state.NewestLevel {
		leadership, changed := u.replica.leadership.get()
		var review <-chan time.Time
		if leadership != nil {
			review = time.After(u.reviewFormatLevel())
		}
		select {
		case <-changed:
		case <-u.wakeups.programsChanged:
		case <-review:
		case <-u.stop:
			return
		}
	}
}

// reviewFormatLevel raises the format level if it is time to, and returns the delay until the next
// review. It runs on the leader. If gossip already shows a member that blocks the upgrade, no
// members are queried.
func (u *upgrader) reviewFormatLevel() time.Duration {
	period := min(levelReviewPeriod, u.config.levelRaiseDelay)
	if f := u.formatLevel(); u.roster.gossip != nil && f.Obstacle != "" {
		return period
	}

	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	f := u.queryFormatLevel(ctx)
	switch {
	case f.Next == 0 || f.Obstacle != "":
		return period
	case f.Wait > 0:
		return time.Duration(f.Wait * float64(time.Second))
	}
	if err := u.raiseLevel(ctx, false); err != nil {
		u.log.Debug("the format level cannot be raised yet", "err", err)
	}
	return period
}

// raiseLevel raises the format level to the highest level that every member supports. It runs on
// the leader. It does nothing until all members have been up for Config.levelRaiseDelay, unless the
// now argument is true.
func (u *upgrader) raiseLevel(ctx context.Context, now bool) error {
	// Block membership changes, so that no older host is admitted between querying the members and
	// committing the new level.
	done, err := u.membership.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()

	f := u.queryFormatLevel(ctx)
	switch {
	case f.Obstacle != "":
		return f.blockerError()
	case f.Next == 0 || (f.Wait > 0 && !now):
		return nil
	}

	if err := u.membership.proposeLevel(f.Next); err != nil {
		return err
	}
	u.logRaisedLevel(f.Next)
	return nil
}

func (u *upgrader) logRaisedLevel(level uint32) {
	u.log.Info("raised the format level of the cluster: hosts can no longer be downgraded to a version of lockfs that does not read it", "level", level)
}

// proposeLevel proposes the entry that raises the format level, and waits until it is applied. The
// caller must have called startMemberChange.
func (m *membership) proposeLevel(level uint32) error {
	return m.replica.proposeAndWait(&statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: level}}})
}

// raiseNewCluster gives a newly created cluster its initial format level. The host that created the
// cluster has saved that level in its data directory. The call has no effect on an established
// cluster, which is already at the saved level or higher. The caller must have called
// startMemberChange.
func (m *membership) raiseNewCluster() error {
	if format := m.Identity().Format; m.replica.view().Level() < format {
		return m.proposeLevel(format)
	}
	return nil
}

// Upgrade raises the format level immediately, provided that every member supports the next level.
// It returns once this host has applied the change.
func (n *Node) Upgrade(ctx context.Context) error { return n.upgrader.upgrade(ctx) }

func (u *upgrader) upgrade(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch f := u.queryFormatLevel(ctx); {
	case f.Obstacle != "":
		// Don't ask the leader: it may be the outdated host, and not implement the request.
		return f.blockerError()
	case f.Next == 0:
		return nil
	}
	return u.retryUntilDone(ctx, func() (retry bool, err error) {
		err = u.requestUpgrade(ctx)
		return errors.Is(err, replication.ErrNoLeader), err
	})
}

// requestUpgrade sends one upgrade request to the leader, which may be this host.
func (u *upgrader) requestUpgrade(ctx context.Context) error {
	if u.replica.isLeading() {
		return u.raiseLevel(ctx, true)
	}
	l := u.replica.leader()
	if l.ID == "" {
		return replication.ErrNoLeader
	}

	c, err := u.roster.port.Connect(ctx, string(l.Address))
	if err != nil {
		return fmt.Errorf("%w (%w)", replication.ErrNoLeader, err)
	}
	defer c.Close()

	a, err := clusterpb.NewClusterClient(c).Upgrade(ctx, &clusterpb.UpgradeRequest{})
	switch {
	case err != nil:
		return fmt.Errorf("ask the leader: %w", err)
	case replication.KindOf(a.GetError().GetKind()) == replication.ErrNoLeader:
		return replication.ErrNoLeader
	case a.Error != nil:
		return errors.New(printable(a.Error.Text))
	}
	return u.replica.appliedWaiters.Wait(ctx, a.Index, u.replica.stateIndex)
}

// Upgrade handles the request that a member forwards when an operator runs `lockfs upgrade`.
func (s *service) Upgrade(ctx context.Context, _ *clusterpb.UpgradeRequest) (*clusterpb.UpgradeAnswer, error) {
	if err := s.node.checkMember(ctx); err != nil {
		return nil, err
	}
	if err := s.node.upgrader.raiseLevel(ctx, true); err != nil {
		return &clusterpb.UpgradeAnswer{Error: replication.EncodeError(err)}, nil
	}
	return &clusterpb.UpgradeAnswer{Index: s.node.replica.stateIndex()}, nil
}
