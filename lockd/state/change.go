package state

import (
	"strconv"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// Kind is the kind of a [Change].
type Kind uint8

// These are the kinds of [Change]. Every change has the Kind and Index fields, and each kind's
// comment lists its other fields.
//
// For [CommandDone] and [SeqGap], the Session field is the session that sent the command. For a
// change to the tree, it is the session that caused the change. The field is 0 if there is no such
// session, as with the leader's own commands.
const (
	_ Kind = iota

	// CommandDone carries a command's result, and comes after all of the command's other changes.
	// The change has Session, Seq and Code, and also Ino and Generation where they apply. In
	// addition:
	//
	//   - If an Acquire must wait (Code Waiting) or is refused (Busy, TooMany), Ino and Wanted are
	//     the resource and mode at which it stopped.
	//   - If a RangeLock must wait, Code is Waiting and ID is set.
	//   - For Make, Ino is the new node, or the existing one if Code is Exists.
	CommandDone
	// SeqGap rejects a command, either because earlier commands are missing or because the entry's
	// step budget is used up. It sets Session, Seq (the number received) and NextSeq (the number
	// expected). The command had no effect, and the host must resend all commands from NextSeq
	// onward, in order.
	SeqGap

	// NodeCreated reports a new name in a directory. It sets Parent, Name, Ino and Session. For a
	// hard link, it is followed by AttrChanged.
	NodeCreated
	// NodeRemoved reports that a node lost its last name. It sets Parent, Name, Ino and Session,
	// and also Unlinked if sessions still retain the file. If Parent is 0, a file that was already
	// unlinked has finally been deleted.
	NodeRemoved
	// LinkRemoved reports that a file lost one of several names. The change has the Parent, Name,
	// Ino and Session fields. An AttrChanged change follows it.
	LinkRemoved
	// NodeMoved reports a rename. It sets Parent, Name, NewParent, NewName, Ino and Session. If the
	// rename replaced a node, that node's removal comes first.
	NodeMoved
	AttrChanged  // Ino, Session: permissions, owner, times or link count changed
	XattrChanged // Ino, Name (the attribute), Session
	// ValueCommitted reports a new value. It sets Ino, Generation and Session. Check Node.Invalid
	// to find out whether the value is valid.
	ValueCommitted
	// ValueInvalidated reports that the value of Ino is invalid until the next commit under PW or
	// EX. Session is the session that had the value locked for writing.
	ValueInvalidated

	// HostGranted reports that a host lock was granted or raised. It sets Session, Ino, Mode (the
	// resulting mode) and GrantSeq, and also Converted if the request was a conversion.
	HostGranted
	// HostLowered reports that Session's host lock on Ino was lowered to Mode, or released if Mode
	// is None. It is not emitted for locks that are released because their session ended or their
	// node was removed.
	HostLowered
	// HostRefused reports that OtherSession refused a recall because its lock on Ino is in use.
	// Session is the session that caused the recall. If the recall was for a try-lock, that
	// try-lock has failed, and Wanted is its mode.
	//
	// The recall may also have been for a Remove, Rename or AskInUse command. AskInUse only asks
	// whether a waiting request's blockers are in use, so that request keeps waiting.
	HostRefused
	// Recall asks Session to lower its host lock on Ino. The lock is blocking a request from
	// OtherSession for mode Wanted. PID and Name identify the requesting thread, if known.
	//
	// If IsTryLock is set, the holder must reply with a release or an InUse command. If Unlinked is
	// set, the recall is for a POSIX removal, after which the file lives on without a name. The
	// holder may then keep its lock and allow the removal with a SetRemovable command.
	//
	// A recall for a lock request supersedes the previous one of the same kind (try-lock or
	// ordinary). Remove and Rename commands also cause recalls, POSIX or not. Those supersede
	// nothing and are never cancelled.
	Recall
	// RecallCancelled withdraws a Recall that is not needed any more. The Session and Ino fields
	// identify the host lock. Try-locks and ordinary requests have separate recalls, and IsTryLock
	// says which of the two is withdrawn.
	RecallCancelled

	// SessionOpened is the result of an OpenSession command. The change has the fields Session,
	// Host, Nonce and TTL. If the command was refused, Session is 0 and Code is TooMany or
	// NameTooLong.
	SessionOpened
	SessionRenewed // Session, Stamp
	SessionEnded   // Session, Host, Reason; precedes the changes that it causes
	// BatchRenewed reports that a batch of renewals was applied. Each daemon numbers the batches
	// that it proposes as leader; Nonce identifies that daemon, and ID is the batch number. If a
	// session's Renewed field equals Index, the entry renewed it, either in the batch or
	// individually.
	BatchRenewed

	RangeGranted     // Session, Ino, Owner, ID: a waiting byte-range lock was granted
	RangeReleased    // Session, Ino, Owner: byte ranges were unlocked
	LockDelayStarted // Ino, Session (which ended): the node's lock delay started
	LockDelayEnded   // Ino
	LimitsSet        // the limits were changed, or refused with Code Invalid

	// HostSet is the result of a SetHost command, and is emitted even if nothing changed. The Host
	// field holds the host's ID, and Name holds its name. If the command was refused, Code is
	// Exists (another host has the name), TooMany, NameTooLong or Invalid (the ID or name is
	// empty).
	HostSet
	// HostRemoved reports that a host left the host list. It sets Host (the host's ID) and Name.
	// The host's session, if any, is unaffected.
	HostRemoved
	// CycleSuspected asks each host involved in a suspected deadlock to reply with a Confirm
	// command. ID identifies the suspicion. Hosts pass it to [View.Suspicion] to get the cycle and
	// the current round of confirmation.
	CycleSuspected
	// DeadlockFound reports that a suspected deadlock was confirmed. ID identifies the deadlock
	// (see [View.Deadlocks]). The other fields describe the waiting request that is to be refused:
	// its Session, its Ino, its report ID (in Owner) and its requested mode (in Wanted).
	DeadlockFound
	// WaitReported announces that Session has reported a request that is waiting for mode Wanted.
	// Ino is the resource where the request is queued, and ID is the report's ID. PID and Name
	// identify the requesting thread. The request may be the one that caused a Recall, or one
	// queued behind it. IsTryLock is set for a try-lock that is still waiting for other hosts.
	WaitReported
	WatchesSet // Session: its Session.Watches were replaced
	// NoticeRelayed carries a notice about a process's lock to the hosts that watch the resource.
	// Event is the kind of notice. Session, Ino, Mode and Token describe the lock, and PID and Name
	// describe its process. Some events use the fields differently:
	//
	//   - For EventBlocking, Host, PID, Name and Wanted describe the blocked request.
	//   - For EventLost, the NewName field holds the reason for the loss.
	//   - For EventOverflow, the ID field holds the number of dropped notices.
	NoticeRelayed
	// SearchDeferred reports that deadlock detection did not finish within this entry and will
	// continue in a later one. Package expiry makes sure that the leader proposes such an entry.
	SearchDeferred
	LevelRaised // the format level was raised; see [View.Level]
	// HostRemovable reports that Session's host lock on Ino now allows other hosts to unlink the
	// file. See statepb.SetRemovable.
	HostRemovable
	// WorkDeferred reports that this entry ran out of steps while it was tearing down a session or
	// ending expired lock delays. Package expiry makes the leader propose another entry soon, in
	// which the work continues.
	WorkDeferred
	// OrphanLockExpired reports that an orphan lock reached the end of its duration. The change's
	// Ino, Mode and Token fields describe the lock. Host, PID and Name describe its last holder.
	OrphanLockExpired
	numKinds
)

var kindNames = [numKinds]string{
	CommandDone: "done", SeqGap: "gap", NodeCreated: "made", NodeRemoved: "removed", NodeMoved: "moved",
	LinkRemoved: "link-removed", AttrChanged: "attr", XattrChanged: "xattr",
	ValueCommitted: "value", ValueInvalidated: "invalidated", HostGranted: "granted", HostLowered: "lowered", HostRefused: "refused",
	Recall: "recall", RecallCancelled: "recall-cancelled", SessionOpened: "session-opened",
	SessionRenewed: "session-renewed", BatchRenewed: "batch-renewed", SessionEnded: "session-ended", RangeGranted: "range-granted",
	RangeReleased: "range-released", LockDelayStarted: "delayed", LockDelayEnded: "delay-over", LimitsSet: "limited",
	CycleSuspected: "suspected", DeadlockFound: "deadlocked", WaitReported: "awaited", WatchesSet: "watched", NoticeRelayed: "told",
	HostRemovable: "removable", HostSet: "host-set", HostRemoved: "host-removed", SearchDeferred: "put-off", LevelRaised: "level-raised",
	WorkDeferred: "work-deferred", OrphanLockExpired: "orphan-expired",
}

// ChangesTree reports whether changes of this kind concern names, values or attributes.
func (k Kind) ChangesTree() bool { return k >= NodeCreated && k <= ValueInvalidated }

func (k Kind) String() string {
	if k < numKinds && kindNames[k] != "" {
		return kindNames[k]
	}
	return "kind " + strconv.Itoa(int(k))
}

// Reason says why a session ended.
type Reason uint8

const (
	ReasonExpired   Reason = iota // the session was not renewed in time
	ReasonLeft                    // the host closed it
	ReasonRestarted               // the host's daemon was restarted
)

func (r Reason) String() string {
	switch r {
	case ReasonExpired:
		return "expired"
	case ReasonLeft:
		return "leave"
	case ReasonRestarted:
		return "restarted"
	}
	return "reason " + strconv.Itoa(int(r))
}

// Change is one result of applying an entry. Its Kind determines which fields are set.
type Change struct {
	Kind      Kind
	Code      Code
	Mode      queue.Mode
	Wanted    queue.Mode
	Reason    Reason
	IsTryLock bool
	Converted bool
	Unlinked  bool
	Dir       bool // NodeCreated, NodeRemoved, NodeMoved: the node is a directory
	// For ValueCommitted, InPlace means that a single write(2) or truncation in the posix mount
	// view changed the value, so the writer may not have finished. For AttrChanged, it means that
	// the file is open for writing.
	InPlace   bool
	MtimeOnly bool // AttrChanged: Mtime was set, and Atime was not
	Closed    bool // AttrChanged: a writer has closed the file, and set no attribute
	Symlink   bool // NodeRemoved: the node is a symbolic link
	IsKey     bool // NodeCreated: the command had KeyHint
	IsKeyFile bool // NodeCreated: see Node.IsKeyFile
	Absent    bool // HostRemoved: the host is transient, and may return
	Event     Event
	PID       uint32

	IsExclusive bool // NodeCreated: the command had ExclusiveHint
	IsOfUpdate  bool // ValueCommitted: the command was an Update

	Index        uint64 // log index of the entry
	Session      uint64
	Seq          uint64
	NextSeq      uint64
	Ino          uint64
	Parent       uint64
	NewParent    uint64
	OtherSession uint64 // Recall: the requester; HostRefused: the holder
	Generation   uint64
	GrantSeq     uint64 // see "Tokens" in the package comment
	Owner        uint64 // byte-range owner; for DeadlockFound, the report ID
	ID           uint64 // identifies a byte-range wait, suspicion or report
	Nonce        uint64
	Token        uint64
	Stamp        int64
	TTL          time.Duration

	Name    string
	NewName string
	Host    string
}

// String returns the change on one line: its kind and all fields that are not zero, except the
// index.
func (c Change) String() string {
	b := []byte(c.Kind.String())
	if c.Kind == CommandDone || c.Code != OK {
		b = append(b, ' ')
		b = append(b, c.Code.String()...)
	}

	number := func(name string, v uint64) {
		if v != 0 {
			b = strconv.AppendUint(append(append(append(b, ' '), name...), '='), v, 10)
		}
	}
	word := func(name, v string, is bool) {
		if is {
			b = append(append(append(append(b, ' '), name...), '='), v...)
		}
	}
	flag := func(name string, is bool) {
		if is {
			b = append(append(b, ' '), name...)
		}
	}

	lowered := c.Kind == HostLowered
	number("session", c.Session)
	number("seq", c.Seq)
	number("next", c.NextSeq)
	number("ino", c.Ino)
	number("parent", c.Parent)
	word("name", strconv.Quote(c.Name), c.Name != "")
	number("new-parent", c.NewParent)
	word("new-name", strconv.Quote(c.NewName), c.NewName != "")
	word("mode", c.Mode.String(), c.Mode != queue.None || lowered)
	word("wanted", c.Wanted.String(), c.Wanted != queue.None)
	if c.OtherSession == OrphanHolder {
		flag("by-orphan-lock", true)
	} else {
		number("by", c.OtherSession)
	}
	number("generation", c.Generation)
	number("raise", c.GrantSeq)
	number("owner", c.Owner)
	number("id", c.ID)
	word("event", c.Event.String(), c.Event != 0)
	number("pid", uint64(c.PID))
	number("token", c.Token)
	word("host", c.Host, c.Host != "")
	number("nonce", c.Nonce)
	number("stamp", uint64(c.Stamp))
	word("ttl", c.TTL.String(), c.TTL != 0)
	word("reason", c.Reason.String(), c.Kind == SessionEnded)
	flag("try", c.IsTryLock)
	flag("converted", c.Converted)
	flag("unlinked", c.Unlinked)
	flag("dir", c.Dir)
	flag("absent", c.Absent)
	return string(b)
}
