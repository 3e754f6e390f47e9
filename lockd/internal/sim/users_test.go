package sim

import (
	"maps"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Each process runs as root or as one of two other users. A user owns the files, persistent locks
// and byte ranges that their processes create. In some runs, non-root users may own only a few
// files.

var users = []uint32{0, 1000, 1001}

const userNodes = 2

func (p *proc) uid() uint32 { return users[p.owner%len(users)] }

// limitsUsers reports whether this run limits each user to userNodes files. Such runs start at the
// newest format level.
func (s *sim) limitsUsers() bool { return s.seed%8 == 1 }

// startUsers sets the per-user file limit, if this run has one.
func (s *sim) startUsers() {
	if s.limitsUsers() {
		s.raft.commitCommand(&statepb.Command{Op: &statepb.Command_SetLimits{SetLimits: &statepb.SetLimits{UserNodes: userNodes}}})
	}
}

// changeUsage proposes a random command on n that affects per-user usage: a chown, a setxattr, or a
// byte-range lock or unlock.
func (p *proc) changeUsage(n *state.Node) {
	s, cmd := p.h.s, new(statepb.Command)
	start := s.rng.Uint64N(8)
	end := start + s.rng.Uint64N(4)
	switch x := s.rng.IntN(6); {
	case x == 0:
		uid := users[s.rng.IntN(len(users))]
		if s.limitsUsers() {
			uid = 0 // chown is not subject to the limit, so it could exceed it
		}
		cmd.Op = &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: n.Ino, Uid: &uid}}
	case x == 1 || n.Dir:
		cmd.Op = &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{Ino: n.Ino, Name: []byte("user.note"), Value: make([]byte, end)}}
	case x == 2:
		cmd.Op = &statepb.Command_RangeLock{RangeLock: &statepb.RangeLock{
			Ino: n.Ino, Owner: uint64(p.owner), Uid: p.uid(), Start: start, End: end, Write: s.chance(0.5),
		}}
	default:
		cmd.Op = &statepb.Command_RangeUnlock{RangeUnlock: &statepb.RangeUnlock{
			Ino: n.Ino, Owner: uint64(p.owner), Start: start, End: end, All: s.chance(0.7),
		}}
	}
	p.propose(cmd, nil)
}

// countOverQuota increments s.OverQuota if c says that a command exceeded a per-user limit.
func (s *sim) countOverQuota(c state.Change, known bool) {
	if known && c.Code == state.OverQuota {
		s.OverQuota++
	}
}

// checkUsage compares a host's per-user accounting with totals recomputed from its view. The
// accounting is not part of snapshots, so comparing digests does not cover it.
func (h *host) checkUsage() {
	s, v := h.s, h.view
	want := map[uint32]state.Usage{}
	add := func(uid uint32, more state.Usage) {
		u := want[uid]
		want[uid] = state.Usage{
			Nodes: u.Nodes + more.Nodes, Bytes: u.Bytes + more.Bytes,
			PersistentLocks: u.PersistentLocks + more.PersistentLocks, Ranges: u.Ranges + more.Ranges,
		}
	}
	for ino := range v.NextIno() {
		if n := v.Node(ino); n != nil {
			add(n.UID, state.Usage{Nodes: 1 + len(n.Links), Bytes: n.Size()})
		}
		for r := range v.Ranges(ino) {
			add(r.UID, state.Usage{Ranges: 1})
		}
	}
	for p := range v.AllPersistentLocks() {
		add(p.UID, state.Usage{PersistentLocks: 1})
	}
	if got := maps.Collect(v.Usages()); !maps.Equal(got, want) {
		s.failf("%s: the users have %+v, and are charged with %+v", h.name, want, got)
	}
	for _, uid := range users[1:] {
		u := want[uid]
		if s.limitsUsers() && u.Nodes > userNodes {
			s.failf("%s: user %d has %d nodes", h.name, uid, u.Nodes)
		}
		s.UserBytes, s.UserRanges, s.UserLocks = s.UserBytes+u.Bytes, s.UserRanges+u.Ranges, s.UserLocks+u.PersistentLocks
	}
}
