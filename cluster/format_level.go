package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/gossip"
	"github.com/lockfs/lockfs/cluster/replication"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The format level says what the log and the snapshots of a cluster may contain (state.NewestLevel). It lets hosts with programs of
// several versions be in one cluster:
//
//   - A new cluster has the newest level from its beginning (raiseNewCluster).
//   - The leader raises the level of an older cluster, by an entry. It does so one hour after the last host began to run a program that
//     reads the next level, or when an operator asks for it (Node.Upgrade). Until then every host may go back to its older program.
//   - The leader first asks every member which levels its program reads. One member that does not answer, or reads less, is enough to
//     keep the level.
//   - From then on the leader admits no host whose program reads less.
//   - A host records the level in its data directory before it uses it (storage.Directory.RaiseFormat), so that an older program refuses the
//     directory at once.

// raiseAfter is the default of Config.raiseAfter.
const raiseAfter = time.Hour

// levelReviewPeriod is how often the leader looks whether the level can rise, unless Config.raiseAfter is shorter.
const levelReviewPeriod = time.Minute

// programTimeout is the time for a member to say which program it runs.
const programTimeout = 3 * time.Second

// FormatLevel is the format level of the cluster, with what decides on the next one.
type FormatLevel struct {
	Level uint32 `json:"format-level"`
	Next  uint32 `json:"next-level"` // 0: no member reads a higher level
	// Obstacle names the members that keep the cluster from the next level, and says what to do. Empty: there are none.
	Obstacle string `json:"obstacle"`
	// Wait is the time in seconds after which the leader raises the level, if there is no obstacle. 0: not known, or at once.
	Wait  float64       `json:"wait"`
	Hosts []HostProgram `json:"hosts"` // all members, ordered by name
}

// HostProgram is the program that a member runs.
type HostProgram struct {
	Host    string `json:"host"`    // its name, or its ID if the cluster knows no name
	Version string `json:"version"` // if the host does not answer, the version that it had when it was admitted
	Reads   uint32 `json:"reads"`   // the newest format level that the program reads; 0: the host does not answer
	// Running is the time in seconds since this run of the program began. 0: not known.
	Running float64 `json:"running"`
}

// newFormatLevel returns the level with the programs of all members.
func newFormatLevel(level uint32, hosts []HostProgram) FormatLevel {
	f := FormatLevel{Level: level, Hosts: hosts}
	for _, h := range hosts {
		if h.Reads > level {
			f.Next = level + 1
		}
	}
	if f.Next != 0 { // past several levels, if every member reads them
		f.Next = max(f.Next, slices.MinFunc(hosts, func(a, b HostProgram) int { return cmp.Compare(a.Reads, b.Reads) }).Reads)
	}
	slices.SortFunc(f.Hosts, func(a, b HostProgram) int { return cmp.Compare(a.Host, b.Host) })
	f.Obstacle = f.findObstacle()
	return f
}

func (f *FormatLevel) findObstacle() string {
	var older, silent, all []string
	for _, h := range f.Hosts {
		switch {
		case f.Next == 0, h.Reads >= f.Next:
		case h.Reads == 0:
			silent = append(silent, h.Host)
		default:
			older = append(older, h.Host)
		}
	}
	if len(older) > 0 {
		all = append(all, "an older version of lockfs runs on "+joinNames(older)+": install a newer one there")
	}
	if len(silent) > 0 {
		all = append(all, "no answer comes from "+joinNames(silent)+": start such a host, or remove it with lockfs leave NAME")
	}
	return strings.Join(all, "; ")
}

// maxNames is the number of hosts that joinNames names.
const maxNames = 16

func joinNames(hosts []string) string {
	if more := len(hosts) - maxNames; more > 0 {
		hosts = append(hosts[:maxNames:maxNames], fmt.Sprintf("%d more", more))
	}
	return strings.Join(hosts, ", ")
}

// obstacleError returns Obstacle as an error.
func (f *FormatLevel) obstacleError() error {
	return fmt.Errorf("the cluster stays at format level %d, as not all hosts read level %d: %s", f.Level, f.Next, f.Obstacle)
}

// members returns all members by ID: the hosts on the list, and those in raft's configuration, of which only the ID may be known.
func (n *Node) members() map[string]state.Host {
	members := map[string]state.Host{}
	for _, s := range n.book.Configured() {
		members[string(s.ID)] = state.Host{ID: string(s.ID), Name: string(s.ID)}
	}
	for h := range n.viewWithHosts().Hosts() {
		members[h.ID] = h
	}
	return members
}

// FormatLevel returns the format level as this host knows it from its state and gossip, at once. It does not know how long the other members
// have run their programs.
func (n *Node) FormatLevel() FormatLevel {
	reads := map[string]uint32{n.id(): state.NewestLevel}
	for _, m := range n.otherHosts() {
		if m.State == gossip.Alive {
			reads[m.ID] = m.Reads
		}
	}
	var hosts []HostProgram
	for id, h := range n.members() {
		hosts = append(hosts, HostProgram{Host: h.Name, Version: h.Version, Reads: reads[id]})
	}
	return newFormatLevel(n.view().Level(), hosts)
}

// maxProgramRequests is how many members are asked at the same time.
const maxProgramRequests = 32

// AskFormatLevel asks every member which program it runs. It needs no leader.
func (n *Node) AskFormatLevel(ctx context.Context) FormatLevel {
	var (
		requests sync.WaitGroup
		slots    = make(chan struct{}, maxProgramRequests)
		mu       sync.Mutex
		hosts    []HostProgram
	)
	for id, h := range n.members() {
		requests.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			p := HostProgram{Host: h.Name, Version: h.Version}
			if id == n.id() {
				p = HostProgram{h.Name, n.config.Version, state.NewestLevel, time.Since(n.startTime).Seconds()}
			} else if st, err := n.askStatus(ctx, id); err == nil {
				p.Version, p.Reads = printable(st.Version), max(st.Reads, state.FirstLevel)
				p.Running = time.Duration(st.Running).Seconds()
			} else {
				n.log.Debug("a member does not say which program it runs", "host", h.Name, "err", err)
			}
			mu.Lock()
			defer mu.Unlock()
			hosts = append(hosts, p)
		})
	}
	requests.Wait()
	f := newFormatLevel(n.view().Level(), hosts)
	if f.Next != 0 && f.Obstacle == "" {
		for _, h := range hosts {
			f.Wait = max(f.Wait, n.config.raiseAfter.Seconds()-h.Running)
		}
	}
	return f
}

// askStatus asks another member for its status.
func (n *Node) askStatus(ctx context.Context, id string) (*clusterpb.StatusAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	c, err := n.connect(ctx, id)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return clusterpb.NewClusterClient(c).Status(ctx, &clusterpb.StatusRequest{})
}

// watchFormatLevel is the goroutine that raises the level on the leader. It ends once the cluster has the newest level.
func (n *Node) watchFormatLevel() {
	for n.view().Level() < state.NewestLevel {
		leadership, changed := n.leadership.get()
		var review <-chan time.Time
		if leadership != nil {
			review = time.After(n.reviewFormatLevel())
		}
		select {
		case <-changed:
		case <-n.programsChanged:
		case <-review:
		case <-n.stop:
			return
		}
	}
}

// reviewFormatLevel raises the level on the leader, if that is due. It returns the time after which to review it again if no host is admitted
// before. Where gossip knows of an obstacle, no member is asked.
func (n *Node) reviewFormatLevel() time.Duration {
	period := min(levelReviewPeriod, n.config.raiseAfter)
	if f := n.FormatLevel(); n.gossip != nil && f.Obstacle != "" {
		return period
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	f := n.AskFormatLevel(ctx)
	switch {
	case f.Next == 0 || f.Obstacle != "":
		return period
	case f.Wait > 0:
		return time.Duration(f.Wait * float64(time.Second))
	}
	if err := n.raiseLevel(ctx, false); err != nil {
		n.log.Debug("the format level cannot be raised yet", "err", err)
	}
	return period
}

// raiseLevel raises the level on the leader, to the highest one that every member reads. Unless now is set, they must have run
// their programs for long enough.
func (n *Node) raiseLevel(ctx context.Context, now bool) error {
	done, err := n.beginMemberChange(ctx) // no host is admitted between the answers of the members and the entry
	if err != nil {
		return err
	}
	defer done()
	f := n.AskFormatLevel(ctx)
	switch {
	case f.Obstacle != "":
		return f.obstacleError()
	case f.Next == 0 || f.Wait > 0 && !now:
		return nil
	}
	if err := n.proposeLevel(ctx, f.Next); err != nil {
		return err
	}
	n.log.Info("raised the format level of the cluster: no host can go back to a version of lockfs that does not read it", "level", f.Next)
	return nil
}

// proposeLevel proposes the entry that raises the level. The caller has begun a change of the members.
func (n *Node) proposeLevel(ctx context.Context, level uint32) error {
	return n.proposeAndWait(ctx, &statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: level}}})
}

// raiseNewCluster gives a new cluster the level of its first host's data directory. In an older cluster the directory never has a higher level
// than the state. The caller has begun a change of the members.
func (n *Node) raiseNewCluster(ctx context.Context) error {
	if format := n.Identity().Format; n.view().Level() < format {
		return n.proposeLevel(ctx, format)
	}
	return nil
}

// Upgrade raises the format level at once, if every member reads the next one. It returns when this host has applied that.
func (n *Node) Upgrade(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch f := n.AskFormatLevel(ctx); {
	case f.Obstacle != "": // the leader may be the host with the older program, which does not know this request
		return f.obstacleError()
	case f.Next == 0:
		return nil
	}
	return n.retryUntilDone(ctx, func() (retry bool, err error) {
		err = n.requestUpgrade(ctx)
		return errors.Is(err, replication.ErrNoLeader), err
	})
}

// requestUpgrade sends one request to the leader, which may be this host.
func (n *Node) requestUpgrade(ctx context.Context) error {
	if n.isLeading() {
		return n.raiseLevel(ctx, true)
	}
	l := n.leader()
	if l.ID == "" {
		return replication.ErrNoLeader
	}
	c, err := n.port.Connect(ctx, string(l.Address))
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
	return n.appliedWaiters.Wait(ctx, a.Index, n.stateIndex)
}

// Upgrade answers a member on which an operator asks for the next format level.
func (s *service) Upgrade(ctx context.Context, _ *clusterpb.UpgradeRequest) (*clusterpb.UpgradeAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	if err := s.node.raiseLevel(ctx, true); err != nil {
		return &clusterpb.UpgradeAnswer{Error: replication.EncodeError(err)}, nil
	}
	return &clusterpb.UpgradeAnswer{Index: s.node.stateIndex()}, nil
}
