package state

import (
	"bytes"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A member is a record on a file, which says that a process offers a service at the address in its
// value. It is no host lock, so it needs no intents, and a lock on a directory neither waits for the
// members nor keeps them out. One command creates the file, the record and the value.
//
//	           Register          its host closes the session         AwayTime
//	(none) ──────────────► present ─────────────────────────► away ──────────► (none)
//	   ▲                    │   ▲                               │
//	   └────────────────────┘   └───────────────────────────────┘
//	 Unregister, or the session expires        Register
//
// A present and healthy member holds its name: as during a lock delay, its file grants only NL. The
// file has the member's value while that is healthy and not in maintenance, and is otherwise empty.
//
// A host closes its session when its daemon stops or restarts, or when it returns from an outage.
// None of these says anything about the member's server, which is why the member stays listed.

// AwayTime is how long a member stays listed after its host has closed the session.
const AwayTime = time.Minute

// maxClockDelay is how late the state's clock can be advanced while the cluster works.
const maxClockDelay = 5 * time.Second

const (
	// XattrService marks a directory in which a member has registered. The state sets it.
	XattrService = "user.lockfs-service"
	// XattrMaintenance keeps a file's member off the list, and has the reason. It also keeps the file.
	XattrMaintenance = "user.lockfs.maintenance"
)

// Health is what a member's process has last said about its server. The numbers are stored.
type Health uint8

const (
	Healthy Health = iota
	Failing        // its check fails
	Silent         // it has not renewed within its TTL
	healthCount
)

// A Member is immutable, like its Node.
type Member struct {
	// ID is chosen by the process. It lets that process replace its record from an earlier session.
	ID      uint64
	Session uint64 // 0 while it is away
	Health  Health
	Value   []byte

	Host     string
	PID, UID uint32
	Comm     string
	Token    uint64 // new each time that it gets its name; 0 unless it is healthy
	Since    int64  // ns since the epoch; when it got its present health, or went away

	awayUntil time.Duration // on the state's clock; 0 until the countdown starts
}

// HasMembers reports whether the format level supports members.
func (v *View) HasMembers() bool { return v.level >= KeyFileLevel }

// IsAway reports whether the member's session has ended. m may be nil.
func (m *Member) IsAway() bool { return m != nil && m.Session == 0 }

// HoldsName reports whether the member excludes locks on its file. m may be nil.
func (m *Member) HoldsName() bool { return m != nil && m.Session != 0 && m.Health == Healthy }

// IsInMaintenance reports whether n has XattrMaintenance.
func (n *Node) IsInMaintenance() bool {
	_, isSet := n.Xattr(XattrMaintenance)
	return isSet
}

// CheckRegister returns OK, or the code with which a host's Register would be refused.
func (v *View) CheckRegister(op *statepb.Register, host string) Code {
	isWellFormed := op.Health < uint32(healthCount) && len(op.Value) > 0 && len(op.GetHolder().GetComm()) <= maxComm
	switch dir := v.Node(op.Parent); {
	case !isWellFormed:
		return Invalid
	case dir == nil:
		return NotFound
	case !dir.Dir:
		return NotDir
	case uint64(len(op.Value)) > v.limits.ValueLen:
		return TooBig
	}
	if code := v.checkName(op.Parent, op.Name); code != OK {
		return code
	}

	n := v.Lookup(op.Parent, string(op.Name))
	switch {
	case n == nil && op.Ino == 0:
		return v.CheckCapacity(op.Uid, 1, registeredSize(op))
	case n == nil || n.Ino != op.Ino:
		return Stale
	case n.Dir:
		return IsDir
	case n.Symlink:
		return IsSymlink
	case v.isNameTaken(n, op, host):
		return Busy
	case len(v.conflictingSessions(n.Ino)) > 0:
		return Recalling
	case len(n.Links) > 0:
		return Exists
	case n.Member == nil && len(n.Value) > 0 && !op.ReplacesValue:
		return Exists
	}
	return v.CheckCapacity(n.UID, 0, registeredSize(op)-len(n.Value)-n.Member.size())
}

// registeredSize returns the bytes that a member is charged for: its record's and its file's value.
func registeredSize(op *statepb.Register) int { return 2 * len(op.Value) }

func (m *Member) size() int {
	if m == nil {
		return 0
	}
	return len(m.Value)
}

func (v *View) isNameTaken(n *Node, op *statepb.Register, host string) bool {
	m := n.Member
	isOfOtherProcess := m != nil && m.ID != op.Id
	isPredecessor := m.IsAway() && m.Host == host
	switch {
	case m.HoldsName():
		return isOfOtherProcess
	case isOfOtherProcess && !isPredecessor && Health(op.Health) != Healthy:
		return true // it would displace a standby that is also failing, or a member that is only away
	case v.InLockDelay(n.Ino):
		return true
	}
	_, hasRanges := v.ranges.Get(n.Ino)
	return hasRanges || v.HostLock(n.Ino, OrphanHolder) > queue.NL
}

// conflictingSessions returns the sessions whose host locks, which may be only cached, keep a member
// from a file.
func (v *View) conflictingSessions(ino uint64) (sessions []uint64) {
	for l := range v.HostLocks(ino) {
		if l.Mode > queue.NL {
			sessions = append(sessions, l.Session)
		}
	}
	return sessions
}

func (s *State) registerMember(op *statepb.Register, done *Change) {
	done.Code = s.cur.CheckRegister(op, s.cur.HostOf(done.Session))
	if done.Code == Recalling {
		for _, session := range s.cur.conflictingSessions(op.Ino) {
			s.spendSteps(stepLookup)
			s.emit(Change{Kind: Recall, Session: session, Ino: op.Ino, OtherSession: done.Session, Wanted: queue.EX, IsTryLock: true})
		}
	}
	if done.Code != OK {
		return
	}
	done.Ino = op.Ino
	if op.Ino == 0 {
		s.makeNode(&statepb.Make{Parent: op.Parent, Name: op.Name, Perm: op.Perm, Uid: op.Uid, Gid: op.Gid, KeyFile: true}, done)
		if done.Code != OK {
			return
		}
	}
	s.markAsService(op.Parent, done.Session)

	m := &Member{
		ID: op.Id, Session: done.Session, Health: Health(op.Health), Value: op.Value, Host: s.cur.HostOf(done.Session),
		PID: op.GetHolder().GetPid(), UID: op.GetHolder().GetUid(), Comm: string(op.GetHolder().GetComm()), Since: s.commandTime,
	}
	switch old := s.cur.Node(done.Ino).Member; {
	case !m.HoldsName():
	case old.HoldsName() && old.Session == m.Session: // only the value changes
		m.Token = old.Token
		m.Since = old.Since
	default:
		m.Token = (s.cur.tokenBase + s.nextGrantSeq()) << TokenCountBits
	}
	s.setMember(done.Ino, m, done.Session)
}

func (s *State) markAsService(ino, session uint64) {
	dir := s.cur.Node(ino)
	if _, isMarked := dir.Xattr(XattrService); !isMarked {
		// This fails only at a limit, which is no reason to refuse the member.
		s.setXattr(&statepb.SetXattr{Ino: ino, Name: []byte(XattrService), Value: []byte("1")}, &Change{Session: session})
	}
}

func (s *State) unregisterMember(op *statepb.Unregister, done *Change) {
	n := s.cur.Lookup(op.Parent, string(op.Name))
	if n == nil || n.Member == nil || n.Member.ID != op.Id {
		done.Code = NotFound
		return
	}
	done.Ino = n.Ino
	s.setMember(n.Ino, nil, done.Session)
}

// endMembership handles a file's member, if it is one of a session that has ended.
func (s *State) endMembership(ino, session uint64, reason Reason) {
	n := s.cur.Node(ino)
	if n == nil || n.Member == nil || n.Member.Session != session {
		return
	}
	if reason == ReasonExpired {
		s.setMember(ino, nil, session)
		return
	}
	away := *n.Member
	away.Session = 0
	away.Since = s.commandTime
	s.setMember(ino, &away, session)
}

// expireAwayMembers follows an advance of the state's clock. If that comes late, the cluster has
// been down, and the members could not return. Their time then starts over.
func (s *State) expireAwayMembers() {
	for _, ino := range s.cur.members.awayFiles.Keys() {
		if !s.hasSteps() {
			return
		}
		old := s.cur.Node(ino)
		switch until := old.Member.awayUntil; {
		case until > s.cur.clock:
		case until != 0 && s.cur.clock-until <= maxClockDelay:
			s.setMember(ino, nil, 0)
		default:
			s.spendSteps(stepChange)
			m := *old.Member
			m.awayUntil = s.cur.clock + AwayTime
			n := *old
			n.changeContents(func(c *Contents) { c.Member = &m })
			s.setNode(&n)
		}
	}
}

// setMember replaces or removes a file's member, and makes the file's value and lock match it.
func (s *State) setMember(ino uint64, m *Member, session uint64) {
	s.spendSteps(2 * stepChange)
	old := s.cur.Node(ino)
	var value []byte
	if m != nil && m.Health == Healthy && !old.IsInMaintenance() {
		value = m.Value
	}

	n := *old
	hasNewToken := m.HoldsName() && (old.Member == nil || old.Member.Token != m.Token)
	if hasNewToken || !bytes.Equal(value, old.Value) {
		if s.commandTime != 0 { // a restore has no time
			n.Mtime = s.commandTime
		}
		n.Invalid = !m.HoldsName() && old.Invalid
		s.storeValue(&n, newValue{bytes: value, member: m}, session)
	} else {
		n.changeContents(func(c *Contents) { c.Member = m })
		s.setNode(&n)
	}
	// Whoever locks the file next must not take a member's value for a predecessor's result.
	if m.IsAway() || (!m.HoldsName() && n.IsKeyFile()) {
		s.markInvalid(ino, session)
	}

	if m.HoldsName() != old.Member.HoldsName() {
		s.withholdLocks(ino, m.HoldsName())
	}
	s.removeIfEphemeral(ino)
}

// withholdLocks starts or stops keeping all locks above NL away from a file.
func (s *State) withholdLocks(ino uint64, isWithheld bool) {
	if !isWithheld {
		s.liftCeiling(ino)
		return
	}
	c := s.writableLock(ino)
	c.q.SetCeiling(lockDelayCeiling)
	s.storeContended(ino, c)
}

// noteMaintenance follows a change of a file's XattrMaintenance.
func (s *State) noteMaintenance(n *Node, session uint64) {
	if n.Member != nil {
		s.setMember(n.Ino, n.Member, session)
	} else {
		s.removeIfEphemeral(n.Ino)
	}
}
