package ioc

// Kind is the type of a notice. The kinds are the same as those that a program reads from a file's
// @events alias.
type Kind uint32

const (
	_ Kind = iota
	Granted
	Blocking
	Converted
	Released
	Deadlock
	Lost
	ValueChanged
	Invalid
	Created
	Removed
	Renamed
	Jeopardy
	Safe
	Leader
	HostJoined
	HostLeft
	Overflow
	Failed // an asynchronous request or conversion was refused
)

var kindNames = [...]string{"", "granted", "blocking", "converted", "released", "deadlock", "lost", "value", "invalid",
	"created", "removed", "renamed", "jeopardy", "safe", "leader", "host-joined", "host-left", "overflow", "failed"}

// String returns the word that identifies the kind in the text of a notice, or "" for an unknown
// kind.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return ""
}

// Notice is the argument of CmdNotice, which removes and returns a descriptor's oldest notice. The
// error is EAGAIN if none is queued.
type Notice struct {
	Kind   Kind
	Mode   uint32 // of the descriptor's lock
	Wanted uint32 // for Blocking: the mode that the blocked request wants
	PID    uint32 // for Blocking: the process of the blocked request, or 0 if it is on another host
	Token  uint64 // of the descriptor's lock
	Time   int64  // Unix time in nanoseconds
	Lost   uint32 // notices dropped before this one, because the queue was full
	Left   uint32 // notices still queued behind it
	Errno  uint32 // for Failed: the error
	Line   string // the notice as it appears in name@events, without the newline
}

// DecodeNotice decodes and validates the argument of CmdNotice. b must have TextSize bytes.
func DecodeNotice(b []byte) (Notice, error) {
	if err := expect(b, TextSize, "notice"); err != nil {
		return Notice{}, err
	}
	n := Notice{
		Kind: Kind(order.Uint32(b)), Mode: order.Uint32(b[4:]), Wanted: order.Uint32(b[8:]), PID: order.Uint32(b[12:]),
		Token: order.Uint64(b[16:]), Time: int64(order.Uint64(b[24:])),
		Lost: order.Uint32(b[32:]), Left: order.Uint32(b[36:]), Errno: order.Uint32(b[44:]),
	}
	hasStrayErrno := n.Errno != 0 && n.Kind != Failed
	if n.Mode > MaxMode || n.Wanted > MaxMode || hasStrayErrno {
		return Notice{}, malformed("notice of mode %d, wanted %d", n.Mode, n.Wanted)
	}
	var err error
	n.Line, err = text(b, noticeHead, order.Uint32(b[40:]), "notice")
	return n, err
}

// Encode writes the struct to b, which must have TextSize bytes. It truncates Line if necessary.
func (n Notice) Encode(b []byte) {
	_ = b[TextSize-1]
	order.PutUint32(b, uint32(n.Kind))
	order.PutUint32(b[4:], n.Mode)
	order.PutUint32(b[8:], n.Wanted)
	order.PutUint32(b[12:], n.PID)
	order.PutUint64(b[16:], n.Token)
	order.PutUint64(b[24:], uint64(n.Time))
	order.PutUint32(b[32:], n.Lost)
	order.PutUint32(b[36:], n.Left)
	order.PutUint32(b[40:], putText(b, noticeHead, n.Line))
	order.PutUint32(b[44:], n.Errno)
}
