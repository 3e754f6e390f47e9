package state

import (
	"strconv"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// Kind is the kind of a [Change].
type Kind uint8

// Each kind lists the fields that it sets, in addition to Kind and Index. Session is the session
// concerned: for [CommandDone] and [SeqGap] the session of the command, for changes of the tree the
// session that caused them (0: none, or the leader).
const (
	_ Kind = iota

	// CommandDone answers a command: Session, Seq, Code, and Ino and Generation if there are any.
	// It follows all other changes of the command. The answer to Acquire has Ino and Wanted of the
	// step that waits (Code Waiting) or is refused (Busy, TooMany). The answer to RangeLock has
	// Code Waiting and ID if the request waits. The answer to Make has Ino, with Code Exists that
	// of the existing node.
	CommandDone
	// SeqGap refuses a command because commands before it are missing, or have used up the steps of
	// the entry: Session, Seq (of the command), NextSeq (the expected one). The command changed
	// nothing; the host must send all commands from NextSeq on again, in order.
	SeqGap

	NodeCreated // Parent, Name, Ino, Session. For a further name of a file AttrChanged follows
	// Parent, Name, Ino, Session; Unlinked: the file lives on without a name for its keepers.
	// Parent 0: an unlinked file ended
	NodeRemoved
	// Parent, Name, Ino, Session: the file has lost a name, and has others. AttrChanged follows
	LinkRemoved
	// Parent, Name, NewParent, NewName, Ino, Session. For a replaced target its removal comes first
	NodeMoved
	AttrChanged  // Ino, Session: mode, owner, times or the number of names
	XattrChanged // Ino, Name (the attribute), Session
	// Ino, Generation, Session: the value is new. Node.Invalid says whether it is valid
	ValueCommitted
	// Ino, Session (that held the lock): the value is invalid until the next commit under PW or EX
	ValueInvalidated

	// HostGranted says that a host lock was granted or raised: Session, Ino, Mode (the whole new
	// mode), GrantSeq, Converted (the request waited in the conversion queue).
	HostGranted
	// HostLowered says that a host lock was lowered to Mode (None: released): Session, Ino. The end
	// of a session and the removal of a node release locks without it.
	HostLowered
	// HostRefused says that a waiting try was refused, because session OtherSession answered its
	// recall with InUse: Session, Ino, Wanted. The session of a Remove or Rename that was answered
	// Recalling receives it too, and so does that of an AskInUse, whose request goes on waiting.
	HostRefused
	// Recall asks the holder, Session, to lower its host lock on Ino, which blocks a request of
	// OtherSession for Wanted. PID and Name are those of the requesting thread (0 and empty:
	// unknown). With Try the request is a try, and the holder must answer with a release or with
	// InUse. A recall replaces the earlier one with the same Try. A recall for a Remove or Rename
	// replaces none and is never cancelled. With Unlinked the file is to live on without its name:
	// then the answer may also be SetRemovable.
	Recall
	// RecallCancelled says that the holder's lock on Ino blocks no request: Session, Ino, Try.
	RecallCancelled

	// Session, Host, Nonce, TTL. If it was refused, Session is 0 and Code is TooMany or NameTooLong
	SessionOpened
	SessionRenewed // Session, Stamp
	SessionEnded   // Session, Host, Reason. The changes that follow from the end come after it
	// Nonce (the leader's clock), ID (the batch): Session.Renewed shows which sessions the entry
	// renewed
	BatchRenewed

	RangeGranted     // Session, Ino, Owner, ID: a waiting byte-range lock was granted
	RangeReleased    // Session, Ino, Owner: byte ranges were unlocked
	LockDelayStarted // Ino, Session (that ended): the lock delay of the node begins
	LockDelayEnded   // Ino
	LimitsSet        // the limits were changed, or refused with Code Invalid

	// HostSet answers a SetHost, also if nothing changed: Host (the ID), Name. If it was refused,
	// nothing changed and Code is Exists (another host has the name), TooMany, NameTooLong or
	// Invalid (ID or name is empty).
	HostSet
	HostRemoved // Host (the ID), Name: the host left the list. Its session, if any, continues
	// CycleSuspected asks each host of a suspicion (ID, see [View.Suspicion]) to answer it with the
	// command Confirm in the current round.
	CycleSuspected
	// DeadlockFound says that a suspicion was confirmed: ID (see [View.Deadlocks]). Its victim is
	// the wait that Session reported on Ino with the ID Owner, for Wanted.
	DeadlockFound
	// WaitReported says that a host has reported a waiting request of one of its processes:
	// Session, Ino (the resource at which it waits), Wanted, PID and Name of the thread, ID of the
	// report. It may be the request for which a Recall was sent, or one behind it.
	WaitReported
	WatchesSet // Session: its list of watched resources is new, see Session.Watches
	// NoticeRelayed carries a notice about a lock of a process to the hosts that watch the
	// resource: Session, Event, Ino, Mode, Token, PID and Name of the process. For EventBlocking,
	// PID and Name are those of the requester, with Host and Wanted. For EventLost, NewName is the
	// reason. For EventOverflow, ID is the number of dropped notices.
	NoticeRelayed
	// SearchDeferred says that a search for deadlocks was too long for this entry and continues
	// with a later one. The leader ensures that one comes (package expiry).
	SearchDeferred
	LevelRaised // the format level is higher, see [View.Level]
	// Session, Ino: the host lock permits other hosts to unlink the file, see SetRemovable
	HostRemovable
	// WorkDeferred says that the end of a session or of lock delays was too much for this entry.
	// The leader ensures that a next entry comes soon (package expiry).
	WorkDeferred
	// OrphanLockExpired says that the time of an orphan lock is over: Ino, Mode, Token, and Host, PID
	// and Name of its process.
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

// String returns the kind's name.
func (k Kind) String() string {
	if k < numKinds && kindNames[k] != "" {
		return kindNames[k]
	}
	return "kind " + strconv.Itoa(int(k))
}

// Reason is the reason for which a session ended.
type Reason uint8

const (
	ReasonExpired   Reason = iota // the session was not renewed in time
	ReasonLeft                    // the host ended it
	ReasonRestarted               // the host's daemon was restarted
)

// String returns the reason's name.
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
	Dir       bool // NodeMade, NodeRemoved, NodeMoved: the node is a directory
	// ValueCommitted: by one write(2) or truncation of the mount view posix, so more may follow.
	// AttrChanged: the file is open for writing
	InPlace   bool
	MtimeOnly bool // AttrChanged: Mtime was set, and Atime was not
	Closed    bool // AttrChanged: a writer has closed the file, and set no attribute
	Symlink   bool // NodeRemoved: the node is a symbolic link
	IsKey     bool // NodeMade: the command had KeyHint
	Absent    bool // HostRemoved: the host is transient, and may return
	Event     Event
	PID       uint32

	Index        uint64 // of the log entry
	Session      uint64
	Seq          uint64
	NextSeq      uint64
	Ino          uint64
	Parent       uint64
	NewParent    uint64
	OtherSession uint64 // for a recall the requester, for a refusal the holder
	Generation   uint64
	GrantSeq     uint64 // see "Tokens" in the package comment
	Owner        uint64 // of a byte range; in DeadlockFound the ID of a report
	ID           uint64 // of a byte-range wait, a suspicion or a report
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
