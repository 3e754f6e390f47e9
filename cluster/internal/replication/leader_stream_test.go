package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/ratelog"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// fakeStream is a follower's Forward stream, with the test acting as the leader.
type fakeStream struct {
	clusterpb.Cluster_ForwardClient
	ctx  context.Context
	sent chan *clusterpb.ForwardIn
	outs chan *clusterpb.ForwardOut
	end  chan error
}

func newFakeStream(ctx context.Context) *fakeStream {
	return &fakeStream{ctx: ctx, sent: make(chan *clusterpb.ForwardIn), outs: make(chan *clusterpb.ForwardOut), end: make(chan error, 1)}
}

func (s *fakeStream) Context() context.Context { return s.ctx }

func (s *fakeStream) Send(in *clusterpb.ForwardIn) error {
	select {
	case s.sent <- in:
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

func (s *fakeStream) Recv() (*clusterpb.ForwardOut, error) {
	select {
	case out := <-s.outs:
		return out, nil
	case err := <-s.end:
		return nil, err
	}
}

// linkTest runs an EntryRouter and a LeaderStream over a fakeStream, in fake time.
type linkTest struct {
	*EntryRouter
	expirer *SessionExpirer
	stream  *fakeStream
	cancel  context.CancelFunc
	ended   chan error

	mu   sync.Mutex
	done []string // results in order of arrival; "!" marks ErrNoLeader
}

func newLinkTest(timeout time.Duration) *linkTest {
	l := &linkTest{ended: make(chan error, 1)}
	l.EntryRouter = NewEntryRouter(func([]byte) raft.ApplyFuture { panic("this host does not lead") }, same, timeout)
	l.expirer = NewSessionExpirer(ratelog.New(slog.New(slog.DiscardHandler)), nil, l.WakeStream)
	return l
}

func (l *linkTest) run() {
	ctx, cancel := context.WithCancel(context.Background())
	l.stream, l.cancel = newFakeStream(ctx), cancel
	go func() { l.ended <- NewLeaderStream(l.EntryRouter, l.expirer, new(atomic.Bool)).Run(l.stream) }()
}

// breaks simulates a failure of the stream, and waits for Run to return.
func (l *linkTest) breaks() {
	l.stream.end <- errors.New("broken")
	l.cancel()
	if err := <-l.ended; err == nil {
		panic("a broken stream ended without an error")
	}
}

func (l *linkTest) say(name string) {
	l.Propose([]byte(name), func(err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		switch {
		case err == nil:
			l.done = append(l.done, name)
		case errors.Is(err, ErrNoLeader):
			l.done = append(l.done, name+"!")
		default:
			l.done = append(l.done, name+": "+err.Error())
		}
	})
}

func (l *linkTest) want(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.done, want) {
		t.Errorf("outcomes %q, want %q", l.done, want)
	}
	l.done = nil
}

// next receives the next message, and returns its entries.
func (l *linkTest) next() (all []string) {
	for _, e := range (<-l.stream.sent).Entries {
		all = append(all, string(e.Entry))
	}
	return all
}

func TestLinkOutcomes(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newLinkTest(5 * time.Second)
		l.say("a") // waits for the leader
		l.run()
		if got := l.next(); !slices.Equal(got, []string{"a"}) {
			t.Errorf("sent entries = %q, want [a]", got)
		}
		l.say("b")
		l.next()
		l.say("c")
		l.next()
		l.want(t)
		l.stream.outs <- &clusterpb.ForwardOut{Answered: 3, Failed: []*clusterpb.ForwardFailure{{Id: 2, Error: EncodeError(storage.ErrNoSpace)}}}
		synctest.Wait()
		if len(l.done) != 3 || l.done[0] != "a" || !strings.Contains(l.done[1], storage.ErrNoSpace.Error()) || l.done[2] != "c" {
			t.Errorf("results = %q, want a and c to succeed and b to fail with ErrNoSpace", l.done)
		}
		l.breaks()
		l.Close()
	})
}

// TestLinkBreaks checks that in-flight entries, and those queued behind them, fail when the stream
// breaks. Later entries must wait for the next leader.
func TestLinkBreaks(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newLinkTest(5 * time.Second)
		l.run()
		l.say("a")
		l.next()
		l.say("b") // taken by the sender, which blocks
		synctest.Wait()
		l.say("c")
		l.breaks()
		l.want(t, "a!", "b!", "c!")

		l.say("d")
		faketime.Sleep(2 * time.Second)
		l.run()
		if got := l.next(); !slices.Equal(got, []string{"d"}) {
			t.Errorf("sent entries = %q, want [d]", got)
		}
		l.breaks()
		l.want(t, "d!")
		// With nothing in flight, an entry keeps waiting until its timeout.
		l.run()
		synctest.Wait()
		l.breaks()
		l.say("e")
		faketime.Sleep(4 * time.Second)
		l.want(t)
		faketime.Sleep(2 * time.Second)
		l.want(t, "e!")
		l.Close()
	})
}

// TestLinkIsBounded checks that entries are sent in order, with at most maxInFlight in flight.
func TestLinkIsBounded(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newLinkTest(5 * time.Second)
		var want, got []string
		for i := range 3 * maxInFlight {
			want = append(want, fmt.Sprint(i))
			l.say(want[i])
		}

		l.run()
		for len(got) < maxInFlight {
			got = append(got, l.next()...)
		}
		synctest.Wait()
		select {
		case in := <-l.stream.sent:
			t.Fatalf("sent %d entries beyond maxInFlight", len(in.Entries))
		default:
		}

		for len(got) < len(want) {
			l.stream.outs <- &clusterpb.ForwardOut{Answered: uint64(len(got))}
			got = append(got, l.next()...)
		}
		l.stream.outs <- &clusterpb.ForwardOut{Answered: uint64(len(got))}
		if !slices.Equal(got, want) {
			t.Error("entries were sent out of order")
		}
		l.want(t, want...)
		l.breaks()
		l.Close()
	})
}

// TestLinkRejectsResultOfUnsentEntry checks that the stream ends if the leader responds to an entry
// that was never sent.
func TestLinkRejectsResultOfUnsentEntry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newLinkTest(5 * time.Second)
		l.run()
		l.say("a")
		l.next()
		l.stream.outs <- &clusterpb.ForwardOut{Answered: 2}
		if err := <-l.ended; err == nil {
			t.Error("Run returned nil after a response to an entry that was never sent")
		}
		l.cancel()
		l.want(t, "a!")
		l.Close()
	})
}

func TestLinkRenews(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newLinkTest(5 * time.Second)
		l.expirer.Renew(1, 10)
		l.expirer.Renew(1, 11) // there is no leader: the newest renewal is kept
		l.run()
		in := <-l.stream.sent
		if len(in.Renewals) != 1 || in.Renewals[0].Session != 1 || in.Renewals[0].Stamp != 11 {
			t.Errorf("message = %v, want one renewal of session 1 with stamp 11", in)
		}
		l.expirer.Renew(1, 12)
		if in = <-l.stream.sent; len(in.Renewals) != 1 || in.Renewals[0].Stamp != 12 {
			t.Errorf("message = %v, want one renewal with stamp 12", in)
		}
		l.breaks()
		l.Close()
	})
}

// TestForwardedEntryFailsWithoutLeadership checks that an entry forwarded by another host fails
// when leadership ends, instead of being forwarded again.
func TestForwardedEntryFailsWithoutLeadership(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newLinkTest(5 * time.Second)
		put := func() error { return l.enqueue(proposal{entry: []byte("x"), forwarded: true}) }
		if err := put(); !errors.Is(err, ErrNoLeader) {
			t.Errorf("forwarded entry on a follower = %v, want ErrNoLeader", err)
		}

		l.EntryRouter.mu.Lock()
		l.queue = append(l.queue, proposal{entry: []byte("x"), forwarded: true, done: func(err error) {
			if !errors.Is(err, ErrNoLeader) {
				t.Errorf("queued forwarded entry = %v, want ErrNoLeader", err)
			}
			l.mu.Lock()
			l.done = append(l.done, "x!")
			l.mu.Unlock()
		}})
		l.bytes++
		l.EntryRouter.mu.Unlock()

		l.say("own")
		l.run()
		if got := l.next(); !slices.Equal(got, []string{"own"}) {
			t.Errorf("sent entries = %q, want [own]", got)
		}
		l.want(t, "x!")
		l.breaks()
		l.want(t, "own!")
		l.Close()
	})
}
