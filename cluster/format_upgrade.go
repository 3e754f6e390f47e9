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

// defaultLevelRaiseDelay is the default of Config.raiseAfter.
const defaultLevelRaiseDelay = time.Hour

// levelReviewPeriod is how often the leader looks whether the level can rise, unless
// Config.raiseAfter is shorter.
const levelReviewPeriod = time.Minute

// upgrader finds out which format levels the members read, and raises the level of the cluster.
type upgrader struct {
	*localHost
	replica    *replica
	roster     *roster
	membership *membership
}

// FormatLevel returns the format level as this host knows it from its state and gossip, at once. It
// does not know how long the other members have run their programs.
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

// maxProgramRequests is how many members are asked at the same time.
const maxProgramRequests = 32

// QueryFormatLevel asks every member which program it runs. It needs no leader.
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
				p.Version, p.Reads = printable(st.Version), max(st.Reads, state.FirstLevel)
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

// watchFormatLevel is the goroutine that raises the level on the leader. It ends once the cluster
// has the newest level.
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

// reviewFormatLevel raises the level on the leader, if that is due. It returns the time after which
// to review it again if no host is admitted before. Where gossip knows of an obstacle, no member is
// asked.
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

// raiseLevel raises the level on the leader, to the highest one that every member reads. Unless now
// is set, they must have run their programs for long enough.
func (u *upgrader) raiseLevel(ctx context.Context, now bool) error {
	// no host is admitted between the answers of the members and the entry
	done, err := u.membership.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	f := u.queryFormatLevel(ctx)
	switch {
	case f.Obstacle != "":
		return f.blockerError()
	case f.Next == 0 || f.Wait > 0 && !now:
		return nil
	}
	if err := u.membership.proposeLevel(f.Next); err != nil {
		return err
	}
	u.log.Info("raised the format level of the cluster: hosts can no longer be downgraded to a version of lockfs that does not read it", "level", f.Next)
	return nil
}

// proposeLevel proposes the entry that raises the level. The caller has begun a change of the
// members.
func (m *membership) proposeLevel(level uint32) error {
	return m.replica.proposeAndWait(&statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: level}}})
}

// raiseNewCluster raises a new cluster to the format level that the data directory of its first
// host records. It does nothing in an older cluster, whose directories never record a higher level
// than the state has. The caller has begun a change of the members.
func (m *membership) raiseNewCluster() error {
	if format := m.Identity().Format; m.replica.view().Level() < format {
		return m.proposeLevel(format)
	}
	return nil
}

// Upgrade raises the format level at once, if every member reads the next one. It returns when this
// host has applied that.
func (n *Node) Upgrade(ctx context.Context) error { return n.upgrader.upgrade(ctx) }

func (u *upgrader) upgrade(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch f := u.queryFormatLevel(ctx); {
	case f.Obstacle != "":
		// the leader may be the host with the older program, which does not know this request
		return f.blockerError()
	case f.Next == 0:
		return nil
	}
	return u.retryUntilDone(ctx, func() (retry bool, err error) {
		err = u.requestUpgrade(ctx)
		return errors.Is(err, replication.ErrNoLeader), err
	})
}

// requestUpgrade sends one request to the leader, which may be this host.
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

// Upgrade answers a member on which an operator asks for the next format level.
func (s *service) Upgrade(ctx context.Context, _ *clusterpb.UpgradeRequest) (*clusterpb.UpgradeAnswer, error) {
	if err := s.node.checkMember(ctx); err != nil {
		return nil, err
	}
	if err := s.node.upgrader.raiseLevel(ctx, true); err != nil {
		return &clusterpb.UpgradeAnswer{Error: replication.EncodeError(err)}, nil
	}
	return &clusterpb.UpgradeAnswer{Index: s.node.replica.stateIndex()}, nil
}
