package state

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state/internal/ordered"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// memberIndex finds members and services. It is derived from the nodes, and not saved in snapshots.
type memberIndex struct {
	services     ordered.InodeMap[struct{}]
	files        ordered.InodeMap[struct{}] // those that have a member
	awayFiles    ordered.InodeMap[struct{}]
	awayByExpiry ordered.InodeMap[int] // counts the away members by Member.awayUntil
}

// Services returns the directories that have XattrService, ordered by inode number.
func (v *View) Services() iter.Seq[*Node] { return v.nodesOf(&v.members.services) }

// MemberFiles returns the files that have a member, ordered by inode number.
func (v *View) MemberFiles() iter.Seq[*Node] { return v.nodesOf(&v.members.files) }

func (v *View) nodesOf(inos *ordered.InodeMap[struct{}]) iter.Seq[*Node] {
	return func(yield func(*Node) bool) {
		for ino := range inos.Scan {
			if !yield(v.Node(ino)) {
				return
			}
		}
	}
}

// IsService reports whether n is a directory with XattrService.
func (n *Node) IsService() bool {
	if !n.Dir {
		return false
	}
	_, isMarked := n.Xattr(XattrService)
	return isMarked
}

func buildMemberIndex(v *View) (x memberIndex) {
	for _, n := range v.nodes.Scan {
		x.add(n)
	}
	return x
}

func (x *memberIndex) copy() memberIndex {
	return memberIndex{x.services.Copy(), x.files.Copy(), x.awayFiles.Copy(), x.awayByExpiry.Copy()}
}

func (x *memberIndex) add(n *Node) {
	if n.IsService() {
		x.services.Set(n.Ino, struct{}{})
	}
	if n.Member != nil {
		x.files.Set(n.Ino, struct{}{})
	}
	if n.Member.IsAway() {
		x.awayFiles.Set(n.Ino, struct{}{})
		x.countExpiry(n.Member.awayUntil, 1)
	}
}

func (x *memberIndex) remove(n *Node) {
	if n.IsService() {
		x.services.Delete(n.Ino)
	}
	if n.Member != nil {
		x.files.Delete(n.Ino)
	}
	if n.Member.IsAway() {
		x.awayFiles.Delete(n.Ino)
		x.countExpiry(n.Member.awayUntil, -1)
	}
}

func (x *memberIndex) countExpiry(until time.Duration, by int) {
	if count, _ := x.awayByExpiry.Get(uint64(until)); count+by == 0 {
		x.awayByExpiry.Delete(uint64(until))
	} else {
		x.awayByExpiry.Set(uint64(until), count+by)
	}
}

// nextExpiry is like View.NextExpiry, for the away members.
func (x *memberIndex) nextExpiry() (end time.Duration, ok bool) {
	for until := range x.awayByExpiry.Scan {
		return time.Duration(until), true
	}
	return 0, false
}

// replaceMember updates the indexes when a node changes from old to n. Either may be nil.
func (s *State) replaceMember(old, n *Node) {
	if old != nil && n != nil && old.Contents == n.Contents {
		return
	}
	if old != nil {
		s.cur.members.remove(old)
		s.sessionIndex.addMember(old, -1)
	}
	if n != nil {
		s.cur.members.add(n)
		s.sessionIndex.addMember(n, 1)
	}
}

func (v *View) checkMemberIndex() error {
	x, built := &v.members, buildMemberIndex(v)
	hasSameFiles := slices.Equal(x.files.Keys(), built.files.Keys()) && slices.Equal(x.awayFiles.Keys(), built.awayFiles.Keys())
	hasSameExpiries := maps.Equal(maps.Collect(x.awayByExpiry.Scan), maps.Collect(built.awayByExpiry.Scan))
	if !hasSameFiles || !hasSameExpiries || !slices.Equal(x.services.Keys(), built.services.Keys()) {
		return errors.New("the index of members does not match the nodes")
	}
	return nil
}

// checkMember validates a node's member, if it has one.
func (v *View) checkMember(n *Node) error {
	m := n.Member
	if m == nil {
		return nil
	}
	isFileValid := v.HasMembers() && !n.Dir && !n.Symlink && n.Parent != 0 && !n.IsTermValue
	isRecordValid := m.Health < healthCount && len(m.Value) > 0 && len(m.Value) <= maxValueLen && len(m.Comm) <= maxComm
	hasOwner := (m.IsAway() && m.awayUntil >= 0) || (v.findSession(m.Session) != nil && m.awayUntil == 0)
	if !isFileValid || !isRecordValid || !hasOwner {
		return fmt.Errorf("node %d cannot have the member %+v", n.Ino, m)
	}

	var listedValue []byte
	if m.Health == Healthy && !n.IsInMaintenance() {
		listedValue = m.Value
	}
	if !slices.Equal(n.Value, listedValue) || (m.HoldsName() && !v.IsFullyLockDelayed(n.Ino)) {
		return fmt.Errorf("the value or the lock of node %d does not match its member %+v", n.Ino, m)
	}
	return nil
}

// toProto returns nil if m is nil.
func (m *Member) toProto() *statepb.SavedMember {
	if m == nil {
		return nil
	}
	return &statepb.SavedMember{
		Id: m.ID, Session: m.Session, Health: uint32(m.Health), Value: m.Value, Host: m.Host, Token: m.Token, Since: m.Since,
		Holder: &statepb.Holder{Pid: m.PID, Uid: m.UID, Comm: []byte(m.Comm)}, AwayUntil: int64(m.awayUntil),
	}
}

// memberFromProto returns nil if x is nil.
func memberFromProto(x *statepb.SavedMember) (*Member, error) {
	if x == nil {
		return nil, nil
	}
	if x.Holder == nil || x.Health >= uint32(healthCount) {
		return nil, fmt.Errorf("%w: a member is incomplete", ErrCorrupt)
	}
	if err := errors.Join(checkFields(x), checkFields(x.Holder)); err != nil {
		return nil, err
	}
	return &Member{
		ID: x.Id, Session: x.Session, Health: Health(x.Health), Value: x.Value, Host: x.Host, Token: x.Token, Since: x.Since,
		PID: x.Holder.Pid, UID: x.Holder.Uid, Comm: string(x.Holder.Comm), awayUntil: time.Duration(x.AwayUntil),
	}, nil
}
