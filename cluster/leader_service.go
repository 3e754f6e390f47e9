package cluster

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// leaderService runs on the leader and serves the Forward streams of the other voters and the
// spares. It proposes their entries and passes their renewals to the SessionExpirer.
type leaderService struct {
	*localHost
	replica        *replica
	roster         *roster
	space          *diskSpace
	forwardStreams *streamSet

	received atomic.Uint64 // number of entries that other hosts forwarded
}

// serveForward receives a follower's entries and renewals until the stream or this host's
// leadership ends.
func (s *leaderService) serveForward(stream clusterpb.Cluster_ForwardServer) error {
	if err := s.checkMember(stream.Context()); err != nil {
		return err
	}
	l, err := s.replica.awaitLeadership(stream.Context())
	if err != nil {
		return err
	}

	from, _ := wire.PeerOf(stream.Context())
	// Register the stream before checking the configuration. Otherwise a call to dismissSpare
	// between the two steps would miss the stream and leave it open.
	ctx := s.forwardStreams.add(stream.Context(), from.Host)
	if _, is := s.roster.configuredServer(raft.ServerID(from.Host)); !is {
		return status.Error(codes.PermissionDenied, "the host is neither a voter nor a spare")
	}

	link := watchLink(stream, s.wakeups.linkSilent)
	accepted := &clusterpb.Accepted{Term: l.term, Index: s.replica.stateIndex(), Name: s.Name()}
	return s.replica.serveFollower(ctx, link, l.done, accepted, replication.FollowerStreamConfig{
		Propose: s.proposeForwarded, IsFull: func() bool { return s.space.check() != nil },
		Read: func(term uint64, done replication.ReadDone) {
			s.replica.confirmRead(l, raftadapter.ReadRequester{ID: raft.ServerID(from.Host), Term: term}, done)
		},
	})
}

// proposeForwarded proposes an entry that a follower forwarded.
func (s *leaderService) proposeForwarded(entry []byte, done func(error)) error {
	s.space.deduct(len(entry))
	err := s.replica.router.ProposeAsLeader(entry, done)
	if err == nil {
		s.received.Add(1)
	}
	return err
}

// serveFollower handles the entries, session renewals and read requests on a follower's stream. It
// stops when ctx is done, or when the channel is closed because this host has stopped being the
// leader or a relay. In the last argument, the caller needs to set only Propose, Read and IsFull.
func (r *replica) serveFollower(ctx context.Context, stream clusterpb.Cluster_ForwardServer, over <-chan struct{}, accepted *clusterpb.Accepted,
	c replication.FollowerStreamConfig) error {
	full := c.IsFull()
	accepted.AnswersReads = true
	accepted.AnswersDigests = true
	if err := stream.Send(&clusterpb.ForwardOut{Accepted: accepted, Full: full}); err != nil {
		return err
	}

	c.Expirer = r.expirer
	c.Index = r.leaderIndex
	c.Level = func() uint32 { return r.view().Level() }
	f := replication.NewFollowerStream(stream, full, c)
	f.Checkpoint = r.checkpoints.chosen.get
	ended := make(chan error, 2)
	r.goroutines.Go(func() { ended <- f.Receive(over) })
	r.goroutines.Go(func() { ended <- f.Send() })

	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	case <-over:
	case <-r.stop:
	}
	return replication.ErrNotLeading // returning closes the stream, which stops both goroutines
}

// streamSet tracks the leader's open Forward streams, so that it can cancel those of a given host.
// The zero value is ready for use.
type streamSet struct {
	mu    sync.Mutex
	hosts map[*context.CancelFunc]string
}

// add registers a stream from the given host. The returned context is done when the stream ends, or
// when streamSet.cancel is called for that host.
func (s *streamSet) add(stream context.Context, host string) context.Context {
	ctx, cancel := context.WithCancel(stream)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts == nil {
		s.hosts = map[*context.CancelFunc]string{}
	}
	s.hosts[&cancel] = host
	context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.hosts, &cancel)
	})
	return ctx
}

func (s *streamSet) has(host string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.hosts {
		if h == host {
			return true
		}
	}
	return false
}

func (s *streamSet) cancel(host string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for cancel, h := range s.hosts {
		if h == host {
			(*cancel)()
		}
	}
}
