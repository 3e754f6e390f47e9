package raftadapter

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// raft stores an entry on the leader's disk and then sends it, so a commit takes two writes to
// disk, one after the other. The transport sends the entry early, while the leader stores it, and
// the two writes overlap:
//
//	leader   ├─ stores ─────────┤ raft's message, without the entry ─┐          ┌─► committed
//	voter    └─► early message ├─ stores ─────────┤                  └─► answers ┘
//
// The early message has no answer and commits nothing. raft's own message follows as always, but
// names the entry as the previous one instead of carrying it. This is safe for these reasons:
//
//   - The follower accepts raft's message only if it has that very entry on its disk. So the answer
//     is true of the whole message.
//   - Nothing is committed before raft's message, which comes after the leader has stored the
//     entry.
//   - If the leader fails to store the entry, or crashes, it never leads in that term again
//     (dispatchLogs in raft v1.8.0). So no other entry gets the same index and term. The follower
//     has an uncommitted entry, which a later leader commits or replaces.

// pipelineSet has the open pipelines of a leader. The zero value is empty.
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

// offerEarly offers entries that this host is about to store to the voters, and reports whether any
// may get them. It never blocks.
func (t *Transport) offerEarly(entries []*raft.Log) (isOffered bool) {
	s := &t.pipelines
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.list {
		// a busy follower would delay its answer, and a spare has no disk to wait for
		if p.countInFlight() > 0 || !hasVote(t.book.Configured(), p.to) {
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

// sendEarlyEntries is the goroutine that sends early messages, so that raft's main goroutine never
// waits for the network.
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

// earlyMessage returns the message that brings entries to a follower after raft's last message. It
// returns nil unless the entries follow that one directly and are commands of its term. A new
// configuration is left to raft, since a follower uses it as soon as it has it.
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

// dropEntries returns a message without its entries up to an index. It names the last of those as
// the previous entry.
func dropEntries(req *raft.AppendEntriesRequest, upTo uint64) *raft.AppendEntriesRequest {
	if upTo <= req.PrevLogEntry || len(req.Entries) == 0 {
		return req
	}
	n := min(upTo, lastIndex(req)) - req.PrevLogEntry
	short := *req
	short.PrevLogEntry, short.PrevLogTerm, short.Entries = req.Entries[n-1].Index, req.Entries[n-1].Term, req.Entries[n:]
	return &short
}
