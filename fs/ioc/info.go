package ioc

// View is the mount view through which a descriptor was opened.
type View uint32

const (
	_ View = iota
	ViewLock
	ViewPosix
	ViewDlmfs
)

// State is the state of a descriptor's lock.
type State uint32

const (
	Unlocked   State = iota // no lock and no request
	Waiting                 // requested, not granted yet
	Held                    // granted
	Converting              // granted in Mode, a conversion to Wanted waits
	LostLock                // the lock was lost
)

// Info is the struct of CmdInfo. It describes a descriptor and its lock. It works on any descriptor
// of a mount.
type Info struct {
	Ino        uint64 // of the resource in the tree
	Generation uint64
	Token      uint64
	Since      int64 // ns since 1970 of the grant, or of the request while it waits
	Mode       uint32
	Wanted     uint32
	View       View
	State      State
	Flags      Flags
	Valid      bool
	Notices    uint32 // queued
	Path       string // in the tree, from its root, beginning with "/"; ENAMETOOLONG over MaxPath
}

// DecodeInfo reads a payload.
func DecodeInfo(b []byte) (Info, error) {
	if err := expect(b, TextSize, "info"); err != nil {
		return Info{}, err
	}
	valid := order.Uint32(b[52:])
	i := Info{
		Ino: order.Uint64(b), Generation: order.Uint64(b[8:]), Token: order.Uint64(b[16:]), Since: int64(order.Uint64(b[24:])),
		Mode: uint32(b[32]), Wanted: uint32(b[33]), View: View(b[34]), State: State(b[35]),
		Flags: Flags(order.Uint32(b[36:])), Notices: order.Uint32(b[40:]), Valid: valid == 1,
	}
	if i.Mode > MaxMode || i.Wanted > MaxMode || valid > 1 ||
		order.Uint32(b[48:]) != 0 || order.Uint64(b[56:]) != 0 {
		return Info{}, malformed("info of mode %d, wanted %d", i.Mode, i.Wanted)
	}
	var err error
	i.Path, err = text(b, infoHead, order.Uint32(b[44:]), "info")
	return i, err
}

// Encode writes the struct to b, which must have TextSize bytes.
func (i Info) Encode(b []byte) {
	_ = b[TextSize-1]
	order.PutUint64(b, i.Ino)
	order.PutUint64(b[8:], i.Generation)
	order.PutUint64(b[16:], i.Token)
	order.PutUint64(b[24:], uint64(i.Since))
	b[32], b[33], b[34], b[35] = byte(i.Mode), byte(i.Wanted), byte(i.View), byte(i.State)
	order.PutUint32(b[36:], uint32(i.Flags))
	order.PutUint32(b[40:], i.Notices)
	order.PutUint32(b[44:], putText(b, infoHead, i.Path))
	clear(b[48:infoHead])
	if i.Valid {
		order.PutUint32(b[52:], 1)
	}
}

// Verdict is the result of CmdCheck. Only Stands means that the sequencer is valid.
type Verdict uint32

const (
	Unchecked Verdict = iota // in the request
	// valid: the lock that the sequencer names is still held, with that token
	Stands
	// NOT valid: the lock is not held with that token; refuse the request that carries the
	// sequencer
	Passed
)

// Check is the struct of CmdSequencer and CmdCheck.
//
// CmdSequencer returns the sequencer of the descriptor's lock in Text (EINVAL without a lock).
//
// CmdCheck checks the sequencer in Text, with the log and the host that holds the lock. It works on
// any descriptor of the mount (the commands use .lockfs/status). The error is EINVAL if the
// sequencer is malformed, and EIO without a quorum.
type Check struct {
	Verdict Verdict // out
	// sequencer: out, its token; check: out, the highest token known of that resource
	Token uint64
	Text  string // sequencer: out; check: in
}

// DecodeCheck reads a payload.
func DecodeCheck(b []byte) (Check, error) {
	if err := expect(b, TextSize, "check"); err != nil {
		return Check{}, err
	}
	c := Check{Verdict: Verdict(order.Uint32(b)), Token: order.Uint64(b[8:])}
	if c.Verdict > Passed {
		return Check{}, malformed("verdict %d", c.Verdict)
	}
	var err error
	c.Text, err = text(b, checkHead, order.Uint32(b[4:]), "check")
	return c, err
}

// Encode writes the struct to b, which must have TextSize bytes. Text over MaxSequencer panics.
func (c Check) Encode(b []byte) {
	_ = b[TextSize-1]
	if len(c.Text) > MaxSequencer {
		panic("ioc: a sequencer is too long")
	}
	order.PutUint32(b, uint32(c.Verdict))
	order.PutUint64(b[8:], c.Token)
	order.PutUint32(b[4:], putText(b, checkHead, c.Text))
}
