package state

import "github.com/lockfs/lockfs/lockd/state/statepb"

// recordBuffer is reusable memory for the most common kinds of snapshot record, of which there can
// be millions. Each record overwrites the previous one, so that writing a large snapshot creates
// little garbage.
type recordBuffer struct {
	record statepb.Record
	text   []byte

	node       statepb.SavedNode
	lock       statepb.SavedLock
	hold       statepb.SavedHold
	holds      [1]*statepb.SavedHold
	persistent statepb.SavedPersistentLock
	holder     statepb.Holder
	report     statepb.SavedReport
	reported   statepb.Reported

	asNode       statepb.Record_Node
	asLock       statepb.Record_Lock
	asPersistent statepb.Record_Persistent
	asReport     statepb.Record_Report
}

// bytesOf copies text into a reused buffer. The result is valid until the next call, so each record
// can use it for only one field.
func (b *recordBuffer) bytesOf(text string) []byte {
	b.text = append(b.text[:0], text...)
	return b.text
}

func (b *recordBuffer) nodeRecord(v *View, n *Node) *statepb.Record {
	s := &b.node
	*s = statepb.SavedNode{
		Ino: n.Ino, Parent: n.Parent, Name: b.bytesOf(n.Name), Dir: n.Dir, Perm: n.Perm, Uid: n.UID, Gid: n.GID,
		Atime: n.Atime, Mtime: n.Mtime, Ctime: n.Ctime, Generation: n.Generation, Invalid: n.Invalid, Value: n.Value,
		Symlink: n.Symlink, KeyFile: n.IsKeyFile(), TermValue: n.IsTermValue, Member: n.Member.toProto(),
	}
	for _, name := range n.Links {
		s.Links = append(s.Links, []byte(name))
	}
	if n.IsUnlinked() {
		keepers := v.RetainingSessions(n.Ino)
		s.Orphan, s.Keepers = keepers[0], keepers[1:]
	}
	for _, x := range n.Xattrs {
		s.Xattrs = append(s.Xattrs, &statepb.SavedXattr{Name: []byte(x.Name), Value: x.Value})
	}
	b.asNode.Node, b.record.Record = s, &b.asNode
	return &b.record
}

func (b *recordBuffer) lockRecord(ino uint64, l resourceLock) *statepb.Record {
	if l.contended != nil {
		return contendedLockRecord(ino, l.contended)
	}
	b.hold = statepb.SavedHold{Session: l.holder, Mode: uint32(l.mode), Raise: l.grantSeq, Removable: l.removable}
	b.holds[0] = &b.hold
	b.lock = statepb.SavedLock{Ino: ino, Holds: b.holds[:]}
	b.asLock.Lock, b.record.Record = &b.lock, &b.asLock
	return &b.record
}

func (b *recordBuffer) persistentRecord(p *PersistentLock) *statepb.Record {
	b.holder = statepb.Holder{Pid: p.PID, Uid: p.UID, Comm: b.bytesOf(p.Comm)}
	b.persistent = statepb.SavedPersistentLock{
		Ino: p.Ino, Session: p.Session, Id: p.ID, Mode: uint32(p.Mode), Token: p.Token, Since: p.Since, Host: p.Host, Holder: &b.holder,
		Terms: p.Options.save(),
	}
	b.asPersistent.Persistent, b.record.Record = &b.persistent, &b.asPersistent
	return &b.record
}

func (b *recordBuffer) reportRecord(r *Report) *statepb.Record {
	r.fillProto(&b.reported, b.bytesOf(r.Comm))
	b.report = statepb.SavedReport{Session: r.Session, Born: r.FirstIndex, Report: &b.reported}
	b.asReport.Report, b.record.Record = &b.report, &b.asReport
	return &b.record
}
