package raftadapter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// must fails the test if err is not nil.
func must(t fixture.TB, err error) {
	t.Helper()
	fixture.Must(t, err)
}

// electorate is a test cluster whose hosts have only raft, its transport and a vote store. The
// hosts start in milliseconds, so a test can restart them at new addresses hundreds of times. They
// know only the addresses that the test tells them.
type electorate struct {
	t     testing.TB
	loop  string // common prefix of the hosts' addresses
	net   *fixture.Net
	hosts []*elector

	commitTimeout time.Duration // raft's CommitTimeout for hosts started later

	mu      sync.Mutex
	leaders map[uint64]raft.ServerID // by term
}

// elector is one host in a raft-only test cluster (see electorate). Its raft field is nil while the
// host is stopped.
type elector struct {
	all   *electorate
	id    raft.ServerID
	store *storage.Store // together with log, survives restarts
	log   *raft.InmemStore

	beforeAppend atomic.Pointer[func() error] // may delay an append or make it fail

	ip       string // current or most recent address
	released bool   // behave like commit 2620714, which identifies candidates by address
	raft     *raft.Raft
	adapted  *Raft           // wraps raft; not set if released
	in       chan<- raft.RPC // submits requests to raft
	trans    raft.Transport
	port     *wire.Port
	book     *AddressBook
	values   *valueList
	end      func()
}

// newElectorate creates size hosts, without starting them. Their logs start with the same
// configuration entry, in term 1.
func newElectorate(t testing.TB, size int) *electorate {
	ignore := goleak.IgnoreCurrent()
	t.Cleanup(func() { fixture.NoLeaks(t, ignore) })
	e := &electorate{t: t, loop: loopaddr.ReserveNet(), net: fixture.NewNet(), leaders: map[uint64]raft.ServerID{}}
	e.commitTimeout = 5 * time.Millisecond
	t.Cleanup(func() {
		e.net.Heal()
		for _, h := range e.hosts {
			h.stop()
			h.store.Close()
		}
	})

	var members raft.Configuration
	for i := range size {
		h := &elector{all: e, id: raft.ServerID(storage.NewID()), ip: e.address(i), log: raft.NewInmemStore()}
		members.Servers = append(members.Servers, raft.Server{ID: h.id, Address: at(h.ip)})
		dir := t.TempDir()
		d, err := storage.Lock(dir, storage.LockOptions{})
		must(t, err)
		must(t, d.Create(storage.Identity{Host: string(h.id)}))
		d.Release()
		h.store, err = storage.OpenStore(dir)
		must(t, err)
		e.hosts = append(e.hosts, h)
	}

	for _, h := range e.hosts {
		must(t, h.store.SetUint64([]byte("CurrentTerm"), 1))
		must(t, h.log.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members)}))
	}
	return e
}

// address returns the ith IP address available to the hosts.
func (e *electorate) address(i int) string { return fmt.Sprintf("%s.%d", e.loop, i+1) }

func at(ip string) raft.ServerAddress {
	return raft.ServerAddress(fmt.Sprintf("%s:%d", ip, loopaddr.Port))
}

// start starts the host at the given address. The duration sets how long raft waits for a leader
// before it campaigns.
func (h *elector) start(ip string, calm time.Duration) {
	t := h.all.t
	t.Helper()
	h.ip = ip
	l, err := net.Listen("tcp", string(at(ip)))
	must(t, err)
	logger := fixture.Logger(t, func() string { return string(h.id[:4]) })
	h.port, err = wire.New(wire.Config{
		Listener: l, Self: func() wire.Identity { return wire.Identity{Cluster: "c", Host: string(h.id)} }, Logger: logger,
		Dial: func(ctx context.Context, address string) (net.Conn, error) { return h.all.net.Dial(ctx, ip, address) },
	})
	must(t, err)

	h.book = &AddressBook{Self: string(h.id), Own: string(at(ip))}
	h.book.Update(nil, state.New().View())
	stop := make(chan struct{})
	log := NewLibraryLogger(logger, "raft", nil, stop)
	config := TransportConfig{Port: h.port, Book: h.book, Timeout: calm, HangTime: patient, Logger: log}
	c := raft.DefaultConfig()
	c.LocalID, c.Logger, c.NoLegacyTelemetry = h.id, log, true
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout, c.CommitTimeout = calm, calm, calm, h.all.commitTimeout

	h.values = &valueList{}
	if h.released {
		r := newReleasedTransport(config)
		h.trans, h.in = r, r.requests
		h.raft, err = raft.NewRaft(c, h.values, h.log, h.store, raft.NewDiscardSnapshotStore(), r)
		must(t, err)
		h.book.raft.Store(h.raft)
	} else {
		d := NewTransport(config)
		d.OnCommitSent = func(raft.ServerID, uint64, uint64) {}
		h.trans, h.in = d, d.requests
		h.adapted, err = Start(c, Components{
			Machine: h.values, Log: faultyLog{h.log, h}, Votes: h.newVoteStore(stop), Snapshots: raft.NewDiscardSnapshotStore(), Transport: d,
		})
		must(t, err)
		h.raft = h.adapted.Raft
	}

	h.raft.RegisterObserver(raft.NewObserver(nil, false, h.observe))
	h.end = func() {
		r := h.raft.Shutdown()
		h.trans.(io.Closer).Close()
		h.port.Close()
		must(t, r.Error())
		close(stop)
	}
}

// newVoteStore returns the stable store that the current version of lockfs gives to raft.
func (h *elector) newVoteStore(stop chan struct{}) *storage.VoteStore {
	return (&storage.Directory{Store: h.store}).NewVoteStore(h.id, h.trans.EncodePeer(h.id, h.trans.LocalAddr()), stop)
}

// stop stops the host without notifying the others.
func (h *elector) stop() {
	if h.raft != nil {
		h.end()
		h.raft = nil
	}
}

// observe checks that no term has two leaders. Raft calls it synchronously on every state change.
func (h *elector) observe(o *raft.Observation) bool {
	if state, is := o.Data.(raft.RaftState); is && state == raft.Leader {
		e, term := h.all, o.Raft.CurrentTerm()
		e.mu.Lock()
		defer e.mu.Unlock()
		if other, led := e.leaders[term]; led && other != h.id {
			e.t.Errorf("term %d has two leaders, %s and %s", term, other, h.id)
		}
		e.leaders[term] = h.id
	}
	return false
}

// stand tells the host to campaign without waiting for an election timeout, as cluster/election.go
// does. It gives up if raft does not take the request within the given duration.
func (h *elector) stand(within time.Duration) {
	answer := make(chan raft.RPCResponse, 1)
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(h.id)}
	select {
	case h.in <- raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header}, RespChan: answer}:
	case <-time.After(within):
	}
}

// tell gives h the current addresses of all hosts, as gossip would.
func (e *electorate) tell(h *elector) {
	var heard []gossip.HostDescription
	for _, o := range e.hosts {
		m := gossip.HostDescription{State: gossip.Alive}
		m.ID, m.Address = string(o.id), string(at(o.ip))
		heard = append(heard, m)
	}
	h.book.Update(heard, state.New().View())
}

// The running method returns the hosts that are up. Pass false to get the stopped hosts instead.
func (e *electorate) running(are bool) (all []*elector) {
	for _, h := range e.hosts {
		if (h.raft != nil) == are {
			all = append(all, h)
		}
	}
	return all
}

// free returns the addresses that no running host is using. For example, free(5) considers
// e.address(0) through e.address(4).
func (e *electorate) free(of int) (all []string) {
	for i := range of {
		ip := e.address(i)
		if !slices.ContainsFunc(e.running(true), func(h *elector) bool { return h.ip == ip }) {
			all = append(all, ip)
		}
	}
	return all
}

// leader returns a host that believes that it is the leader, or nil.
func (e *electorate) leader() *elector {
	for _, h := range e.running(true) {
		if h.raft.State() == raft.Leader {
			return h
		}
	}
	return nil
}

// write proposes a value on every host that believes that it is the leader, and reports whether any
// of them acknowledged it in time.
func (e *electorate) write(value string, within time.Duration) (acknowledged bool) {
	for _, h := range e.running(true) {
		if h.raft.State() != raft.Leader {
			continue
		}
		done := make(chan error, 1)
		f := h.raft.Apply([]byte(value), within)
		go func() { done <- f.Error() }()
		select {
		case err := <-done:
			acknowledged = acknowledged || err == nil
		case <-time.After(within): // the value may be in the log anyway
		}
	}
	return acknowledged
}

// valueList is a raft.FSM that records the set of applied values.
type valueList struct {
	mu  sync.Mutex
	all map[string]bool
}

func (v *valueList) Apply(l *raft.Log) any {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.all == nil {
		v.all = map[string]bool{}
	}
	v.all[string(l.Data)] = true
	return nil
}

func (v *valueList) get() map[string]bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.all)
}

func (*valueList) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("there are none") }
func (*valueList) Restore(io.ReadCloser) error         { return errors.New("there are none") }

// releasedTransport mimics the transport of the first release (commit 2620714). Its vote requests
// identify candidates by address, and it does not offer wire.Appends pipelines.
type releasedTransport struct {
	*raft.NetworkTransport
	requests chan raft.RPC
	running  context.Context
	stop     context.CancelFunc
}

func newReleasedTransport(c TransportConfig) releasedTransport {
	running, stop := context.WithCancel(context.Background())
	r := releasedTransport{raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: c.Book, Stream: c.Port.StreamLayer(c.Book.Addresses), MaxPool: transportPool, Timeout: c.Timeout, Logger: c.Logger,
	}), make(chan raft.RPC), running, stop}
	go func() {
		for running.Err() == nil {
			select {
			case rpc := <-r.NetworkTransport.Consumer():
				select {
				case r.requests <- rpc:
				case <-running.Done():
				}
			case <-running.Done():
			}
		}
	}()
	return r
}

func (r releasedTransport) Consumer() <-chan raft.RPC { return r.requests }

// AppendEntriesPipeline returns the raft library's pipeline, and arranges to close it when the
// transport closes. Without that, shutdown could hang: raft stops reading responses after a
// rejection, so a later send can block until the pipeline is closed.
func (r releasedTransport) AppendEntriesPipeline(id raft.ServerID, at raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := r.NetworkTransport.AppendEntriesPipeline(id, at)
	if err == nil {
		context.AfterFunc(r.running, func() { _ = p.Close() }) // raft may have closed it
	}
	return p, err
}

func (r releasedTransport) Close() error {
	r.stop()
	return r.NetworkTransport.Close()
}

func (r releasedTransport) RequestVote(id raft.ServerID, at raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return retryStaleConn(func() error { return r.NetworkTransport.RequestVote(id, at, req, resp) })
}

// startWithLeader starts all hosts and makes the first one their leader.
func (e *electorate) startWithLeader() *elector {
	e.t.Helper()
	for _, h := range e.hosts {
		h.start(h.ip, patient)
		e.tell(h)
	}
	leader := e.hosts[0]
	leader.stand(patient)
	fixture.Eventually(e.t, "a leader", func() bool { return leader.raft.State() == raft.Leader })
	must(e.t, leader.raft.Barrier(0).Error())
	return leader
}

// header returns the RPC header for the host's requests.
func (h *elector) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(h.id), Addr: []byte(at(h.ip))}
}

// sendHeartbeat sends a heartbeat in which h claims to be the leader in the given term.
func (h *elector) sendHeartbeat(to *elector, term uint64) {
	h.all.t.Helper()
	var resp raft.AppendEntriesResponse
	sender := h.trans.(*Transport).NetworkTransport // the transport itself refuses a false claim
	must(h.all.t, sender.AppendEntries(to.id, at(to.ip), &raft.AppendEntriesRequest{RPCHeader: h.header(), Term: term}, &resp))
	if !resp.Success {
		h.all.t.Fatalf("the heartbeat of term %d is refused: %+v", term, resp)
	}
}

// faultyLog is a log store whose appends a test can delay or fail, through elector.beforeAppend.
type faultyLog struct {
	raft.LogStore
	host *elector
}

func (l faultyLog) StoreLogs(entries []*raft.Log) error {
	if fault := l.host.beforeAppend.Load(); fault != nil {
		if err := (*fault)(); err != nil {
			return err
		}
	}
	return l.LogStore.StoreLogs(entries)
}

// hangNextAppend makes the host's next log append block. It returns two functions. The first waits
// until that append has started, and the second lets it finish with the given result.
func (h *elector) hangNextAppend() (await func(), end func(error)) {
	t, result := h.all.t, make(chan error, 1)
	var hasBegun atomic.Bool
	hang := func() error {
		h.beforeAppend.Store(nil)
		hasBegun.Store(true)
		return <-result
	}
	h.beforeAppend.Store(&hang)
	t.Cleanup(func() { close(result) })
	await = func() {
		t.Helper()
		fixture.Eventually(t, "an append", hasBegun.Load)
	}
	return await, func(err error) { result <- err }
}
