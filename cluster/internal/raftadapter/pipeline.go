package raftadapter

import (
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// AppendEntriesPipeline opens a connection on which a message can be sent before the previous one
// has been acknowledged. Until the follower has offered such connections, raft sends each message
// with AppendEntries.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, _ raft.ServerAddress) (raft.AppendPipeline, error) {
	if !t.appends.IsOfferedBy(id) {
		return nil, raft.ErrPipelineReplicationNotSupported
	}

	address, err := t.book.ServerAddr(id)
	if err != nil {
		return nil, err
	}
	conn, err := t.appends.Dial(address, t.config.Timeout)
	if err != nil {
		return nil, err
	}

	p := &pipeline{
		trans: t, to: id, conn: conn, responses: make(chan raft.AppendFuture), early: make(chan []*raft.Log, 1),
		progress: make(chan struct{}, 1), broken: make(chan struct{}), closed: make(chan struct{}),
	}
	t.pipelines.add(p)
	p.goroutines.Go(p.receiveResponses)
	p.goroutines.Go(p.sendEarlyEntries)
	return p, nil
}

// pipeline is the leader's connection to a follower that is keeping up with the log. One raft
// goroutine sends requests on it, and another consumes the responses.
type pipeline struct {
	trans *Transport
	to    raft.ServerID
	conn  net.Conn

	responses chan raft.AppendFuture
	// early is a channel of capacity 1 that holds entries to send while the leader is still storing
	// them (see early_entries.go).
	early      chan []*raft.Log
	progress   chan struct{} // capacity 1: a response has arrived
	broken     chan struct{} // closed when no more responses will be read
	closed     chan struct{} // closed by Close
	closeOnce  sync.Once
	goroutines sync.WaitGroup
	stored     uint64 // last index that the follower acknowledged; set by receiveResponses

	// writeMu is held while a message is built and written. Each message is built to follow the
	// previous one, so no other message may be written in between.
	writeMu  sync.Mutex
	buf      []byte
	last     *raft.AppendEntriesRequest // raft's last message, or nil
	earlyEnd uint64                     // the last entry that was sent early

	mu       sync.Mutex
	inFlight []*pendingAppend // the oldest first
}

// pendingAppend is a pipelined request and its response. It implements raft.AppendFuture.
type pendingAppend struct {
	req   *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	start time.Time
	done  chan struct{} // closed when resp and err are set
	err   error
}

func (a *pendingAppend) Start() time.Time                      { return a.start }
func (a *pendingAppend) Request() *raft.AppendEntriesRequest   { return a.req }
func (a *pendingAppend) Response() *raft.AppendEntriesResponse { return a.resp }

func (a *pendingAppend) Error() error {
	<-a.done
	return a.err
}

var errPipelineBroken = errors.New("the follower rejected earlier entries, or the connection was closed")

// AppendEntries sends entries, in several messages if necessary. Each message gets its own response
// on the Consumer channel. The call blocks until only the last message is unacknowledged. Raft
// batches any entries that arrive in the meantime.
//
// Raft sends only one request per local append, so a follower that is far behind would catch up
// slowly. If req has the maximum number of entries, AppendEntries therefore sends the rest of the
// log too. It sets req.Entries to the entries of the last message, which tells raft where to
// continue.
func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	end := p.trans.raft().LastIndex()
	part, rest := splitMessage(new(*req))
	isFull := len(req.Entries) == MaxAppendEntries
	for {
		sent, err := p.send(part, resp)
		if err == nil && isFull && len(rest) == 0 {
			rest, err = p.trans.readEntries(lastIndex(part)+1, end)
		}
		if err != nil || len(rest) == 0 {
			req.Entries = part.Entries
			return sent, err
		}
		part, rest = splitMessage(nextMessage(part, rest))
		resp = new(raft.AppendEntriesResponse)
	}
}

// readEntries returns the entries from first to last, up to a maximum of MaxAppendEntries.
func (t *Transport) readEntries(first, last uint64) (entries []*raft.Log, err error) {
	for i := first; i <= last && len(entries) < MaxAppendEntries; i++ {
		entry := new(raft.Log)
		if err := t.log.cache.GetLog(i, entry); err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

func (p *pipeline) send(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.trans.awaitSendable(p.to, req); err != nil {
		return nil, err
	}
	a := &pendingAppend{req: req, resp: resp, start: time.Now(), done: make(chan struct{})}
	if err := p.writeRequest(a); err != nil {
		return nil, err
	}
	for p.countInFlight() > 1 {
		select {
		case <-p.progress:
		case <-p.broken:
			return nil, errPipelineBroken
		}
	}
	return a, nil
}

// writeRequest writes one of raft's requests, omitting any entries that were already sent early.
func (p *pipeline) writeRequest(a *pendingAppend) error {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.last = a.req
	p.addInFlight(a)
	return p.write(appendMessage{dropEntries(p.trans.withCommit(p.to, a.req), p.earlyEnd), true})
}

// write encodes and writes a message. The caller must hold p.writeMu.
func (p *pipeline) write(m appendMessage) error {
	if cap(p.buf) > receiveBuffer {
		p.buf = nil // don't keep a large buffer on an idle pipeline
	}
	p.buf = m.encode(p.buf[:0])
	// SetWriteDeadline fails only if the connection is closed, which Write then reports.
	_ = p.conn.SetWriteDeadline(time.Now().Add(p.trans.config.Timeout))
	if _, err := p.conn.Write(p.buf); err != nil {
		_ = p.conn.Close() // the message may have been partially written
		return err
	}
	return nil
}

// receiveResponses is the goroutine that passes the follower's responses to raft. It exits after a
// rejection, because raft (v1.8.0) stops consuming responses then.
func (p *pipeline) receiveResponses() {
	defer close(p.broken)
	defer p.conn.Close()
	defer p.trans.closeOnStop(p.conn)()

	for buf := new([appendResponseSize]byte); ; {
		_, err := io.ReadFull(p.conn, buf[:])
		a := p.takeInFlight()
		if a == nil {
			return
		}

		a.err = err
		if err == nil {
			*a.resp = decodeAppendResponse(buf)
		}
		if a.resp.Term > a.req.Term {
			a.err = p.trans.adoptTerm(a.resp.Term)
		}
		if a.resp.Success {
			p.stored = lastIndex(a.req)
		}
		close(a.done)

		select {
		case p.responses <- a:
		case <-p.closed:
			return
		}
		if !a.resp.Success {
			return
		}
		signal(p.progress)
	}
}

// addInFlight records a message that is about to be sent. The read deadline always applies to the
// oldest message in flight.
func (p *pipeline) addInFlight(a *pendingAppend) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight = append(p.inFlight, a)
	if len(p.inFlight) == 1 {
		_ = p.conn.SetReadDeadline(a.start.Add(p.trans.config.Timeout))
	}
}

// takeInFlight removes and returns the oldest message in flight, or nil if there is none.
func (p *pipeline) takeInFlight() *pendingAppend {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.inFlight) == 0 {
		return nil
	}
	a, deadline := p.inFlight[0], time.Time{}
	p.inFlight = slices.Delete(p.inFlight, 0, 1)
	if len(p.inFlight) > 0 {
		deadline = time.Now().Add(p.trans.config.Timeout)
	}
	_ = p.conn.SetReadDeadline(deadline)
	return a
}

func (p *pipeline) countInFlight() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.inFlight)
}

// Consumer returns the channel on which completed requests are delivered, in order.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close closes the connection and waits for the pipeline's goroutines.
//
// Entries that were in flight must be resent, but raft does that only at its next append or after
// CommitTimeout. So if the follower is behind, Close appends an empty entry to the leader's log to
// trigger the resend.
func (p *pipeline) Close() error {
	p.closeOnce.Do(func() { close(p.closed) })
	p.trans.pipelines.remove(p)
	err := p.conn.Close()
	p.goroutines.Wait()

	// At shutdown, logStore.retry may have terminated the raft goroutine that would stop the
	// response consumer. Send a failed response to make the consumer exit.
	if p.trans.running.Err() != nil {
		select {
		case p.responses <- &pendingAppend{req: new(raft.AppendEntriesRequest), resp: new(raft.AppendEntriesResponse)}:
		default:
		}
	}

	if r := p.trans.raft(); r.State() == raft.Leader && p.stored < r.LastIndex() && p.trans.book.isConfigured(p.to) {
		// The timeout applies only to enqueueing in raft. A short one could expire while this
		// goroutine is descheduled, and raft would then drop the entry although its queue has
		// space.
		r.Barrier(p.trans.config.Timeout)
	}
	return err
}
