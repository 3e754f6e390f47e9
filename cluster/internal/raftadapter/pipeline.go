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

// AppendEntriesPipeline returns a connection on which the next message is sent before the last one
// is answered. A follower with an older program has none. raft then sends each message by
// AppendEntries.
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

// pipeline is the leader's connection to a follower that keeps up with the log. One goroutine of
// raft sends by it, and another one takes the answers.
type pipeline struct {
	trans *Transport
	to    raft.ServerID
	conn  net.Conn

	responses chan raft.AppendFuture
	// capacity 1: entries that the leader is storing, see early_entries.go
	early      chan []*raft.Log
	progress   chan struct{} // capacity 1: a message was answered
	broken     chan struct{} // closed when no further answers are taken
	closed     chan struct{} // closed by Close
	closeOnce  sync.Once
	goroutines sync.WaitGroup
	stored     uint64 // the last entry that the follower has acknowledged; receiveAnswers writes it

	// held during a write, so that each message follows the one that it was made for
	writeMu  sync.Mutex
	buf      []byte
	last     *raft.AppendEntriesRequest // raft's last message; nil: there was none
	earlyEnd uint64                     // the last entry that was sent early

	mu       sync.Mutex
	inFlight []*pendingAppend // the oldest first
}

// pendingAppend is a message of raft and its answer.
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

var errPipelineBroken = errors.New("the follower has refused entries before these, or the connection has ended")

// AppendEntries sends entries. The answers come through Consumer, one for each message that they
// took. It returns when only the last message has no answer: raft gathers the entries that come
// meanwhile into its next message.
//
// raft sends one message for each append of its own, however far the follower is behind. So after a
// full message the pipeline sends the rest of the log too. It leaves the last entries that it sent
// in req, from which raft learns where to continue.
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

// readEntries returns the entries from first to last, or as many of them as one message may have.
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

// writeRequest writes a message of raft, without the entries that the follower has got early.
func (p *pipeline) writeRequest(a *pendingAppend) error {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.last = a.req
	p.addInFlight(a)
	return p.write(appendMessage{dropEntries(p.trans.withCommit(p.to, a.req), p.earlyEnd), true})
}

// write writes a message. The caller holds writing.
func (p *pipeline) write(m appendMessage) error {
	if cap(p.buf) > receiveBuffer {
		p.buf = nil // an idle pipeline keeps no large buffer
	}
	p.buf = m.encode(p.buf[:0])
	// fails only if the connection is closed
	_ = p.conn.SetWriteDeadline(time.Now().Add(p.trans.config.Timeout))
	if _, err := p.conn.Write(p.buf); err != nil {
		_ = p.conn.Close() // a part of the message may be missing
		return err
	}
	return nil
}

// receiveResponses is the goroutine that gives the answers to raft. It ends after a refusal, since
// raft (v1.8.0) takes no answers after one.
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

// addInFlight notes a message that is about to be sent. The oldest such message must be answered
// in time.
func (p *pipeline) addInFlight(a *pendingAppend) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight = append(p.inFlight, a)
	if len(p.inFlight) == 1 {
		_ = p.conn.SetReadDeadline(a.start.Add(p.trans.config.Timeout))
	}
}

// takeInFlight removes and returns the oldest message without an answer, or nil if there is none.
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

// Consumer returns the answered messages, in order.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close ends the connection and waits for the goroutines of the pipeline.
//
// raft repeats the entries without an answer only at its next append, or after CommitTimeout. So
// the leader appends an empty entry.
func (p *pipeline) Close() error {
	p.closeOnce.Do(func() { close(p.closed) })
	p.trans.pipelines.remove(p)
	err := p.conn.Close()
	p.goroutines.Wait()
	// logStore may have ended the goroutine of raft that ends the taker of the answers
	if p.trans.running.Err() != nil {
		select {
		case p.responses <- &pendingAppend{req: new(raft.AppendEntriesRequest), resp: new(raft.AppendEntriesResponse)}:
		default:
		}
	}
	if r := p.trans.raft(); r.State() == raft.Leader && p.stored < r.LastIndex() && p.trans.book.isConfigured(p.to) {
		// This waits only for room in raft's queue. A short limit could pass while this goroutine
		// has no processor, and raft would then drop the entry although there is room.
		r.Barrier(p.trans.config.Timeout)
	}
	return err
}
