package raftadapter

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// Raft stores an entry on the leader's disk before sending it, so a commit takes two sequential
// disk writes. The transport sends the entry early, while the leader is still storing it, so that
// the writes overlap:
//
//	leader   ├─ stores ─────────┤ raft's message, without the entry ─┐          ┌─► committed
//	voter    └─► early message ├─ stores ─────────┤                  └─► answers ┘
//
// The early message gets no response and commits nothing. Raft's own message follows as usual, but
// refers to the entry as its previous entry instead of carrying it. This is safe for these reasons:
//
//   - The follower accepts raft's message only if it has exactly that entry on disk, so its
//     response holds for the original message too.
//   - Nothing is committed before raft's message, which is sent only after the leader has stored
//     the entry.
//   - If the leader fails to store the entry, or crashes, it never leads in that term again
//     (dispatchLogs in raft v1.8.0), so no other entry gets the same index and term. The follower
//     is left with an uncommitted entry, which a later leader commits or overwrites.

// pipelineSet holds the leader's open pipelines. The zero value is an empty set.
type pipelineSet struct {
	mu   sync.Mutex
	list []*pipeline
}

func (s *pipelineSet) add(p *pipeline) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(s.list, p)
}

func (s *pipelineSet) remove(p *pipeline) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = slices.DeleteFunc(s.list, func(other *pipeline) bool { return other == p })
}

// offerEarly takes entries that the leader is about to store, and queues them for each idle voter,
// so that the voters can store them at the same time. It reports whether they were queued for any
// voter, and never blocks.
func (t *Transport) offerEarly(entries []*raft.Log) (isOffered bool) {
	s := &t.pipelines
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.list) == 0 {
		return false
	}

	// With one batch in flight, the next one starts as soon as a majority has responded. The other
	// voters must get it early too, or they would stay one sync behind from then on.
	maxInFlight := 0
	if t.holdLimit() > 0 {
		maxInFlight = 1
	}
	for _, p := range s.list {
		// On a busy follower, an early message would delay the pending response. A spare gains
		// nothing, because it does not write to disk.
		if p.countInFlight() > maxInFlight || !hasVote(t.book.Configured(), p.to) {
			continue
		}
		select {
		case p.early <- entries:
			isOffered = true
		default:
		}
	}
	return isOffered
}

// sendEarlyEntries is the goroutine that sends entries to the follower while the leader is still
// storing them. It exists so that raft's main goroutine never waits for the network.
func (p *pipeline) sendEarlyEntries() {
	for {
		select {
		case entries := <-p.early:
			p.writeMu.Lock()
			if req := earlyMessage(p.last, entries); req != nil && p.write(appendMessage{req, false}) == nil {
				p.earlyEnd = lastIndex(req)
			}
			p.writeMu.Unlock()
		case <-p.closed:
			return
		}
	}
}

// earlyMessage builds a message that sends entries to a follower while the leader is still storing
// them. The first argument is raft's previous message to that follower. The result is nil unless
// the entries directly follow that message, and are all commands from its term.
//
// Configuration changes are never sent early. A follower would start to use the new configuration
// on receipt, before the leader had stored it.
func earlyMessage(last *raft.AppendEntriesRequest, entries []*raft.Log) *raft.AppendEntriesRequest {
	if last == nil || entries[0].Index != lastIndex(last)+1 ||
		slices.ContainsFunc(entries, func(l *raft.Log) bool { return l.Term != last.Term || l.Type != raft.LogCommand }) {
		return nil
	}
	req := *dropEntries(last, lastIndex(last))
	req.Entries, req.LeaderCommitIndex = entries[:min(len(entries), MaxAppendEntries)], 0
	part, _ := splitMessage(&req)
	return part
}

// dropEntries returns req without its entries up to index upTo. The last dropped entry becomes the
// request's previous entry.
func dropEntries(req *raft.AppendEntriesRequest, upTo uint64) *raft.AppendEntriesRequest {
	if upTo <= req.PrevLogEntry || len(req.Entries) == 0 {
		return req
	}
	n := min(upTo, lastIndex(req)) - req.PrevLogEntry
	short := *req
	short.PrevLogEntry = req.Entries[n-1].Index
	short.PrevLogTerm = req.Entries[n-1].Term
	short.Entries = req.Entries[n:]
	return &short
}
