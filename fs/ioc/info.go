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
	Converting              // granted in Mode, and waiting to convert to Wanted
	LostLock                // the lock was lost
)

// Info describes a descriptor and its lock. It is the argument of CmdInfo, and all of its fields
// are outputs. The descriptor need not hold a lock.
type Info struct {
	Ino        uint64 // inode number of the resource, even for an alias
	Generation uint64
	Token      uint64
	Since      int64 // Unix time in ns of the grant, or of the request while it waits
	Mode       uint32
	Wanted     uint32
	View       View
	State      State
	Flags      Flags
	Valid      bool
	Notices    uint32 // number of queued notices
	Path       string // from the root of the tree, starting with "/"; ENAMETOOLONG beyond MaxPath
}

// DecodeInfo decodes and validates the argument of CmdInfo. b must have TextSize bytes.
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
	isOutOfRange := i.Mode > MaxMode || i.Wanted > MaxMode || valid > 1
	if isOutOfRange || order.Uint32(b[48:]) != 0 || order.Uint64(b[56:]) != 0 {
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
	b[32] = byte(i.Mode)
	b[33] = byte(i.Wanted)
	b[34] = byte(i.View)
	b[35] = byte(i.State)
	order.PutUint32(b[36:], uint32(i.Flags))
	order.PutUint32(b[40:], i.Notices)
	order.PutUint32(b[44:], putText(b, infoHead, i.Path))
	clear(b[48:infoHead])
	if i.Valid {
		order.PutUint32(b[52:], 1)
	}
}

// Verdict is the result of checking a sequencer with CmdCheck. The sequencer is valid only if the
// verdict is [Stands].
type Verdict uint32

const (
	Unchecked Verdict = iota // the value to send in the request
	// Stands means that the sequencer is valid: its lock is still held, with the same token.
	Stands
	// Passed means that the sequencer is NOT valid: the lock that it identifies is not held
	// anymore. Do not mistake this verdict for success; reject any request that carries the
	// sequencer.
	Passed
)

// Check is the argument of CmdSequencer and CmdCheck.
//
// CmdSequencer sets Text to the sequencer of the descriptor's lock. It fails with EINVAL if there
// is no lock.
//
// CmdCheck validates the sequencer in Text by consulting the log and the host that holds the lock.
// It works on any descriptor in the mount; the lockfs commands open .lockfs/status to get one. It
// fails with EINVAL if the sequencer is malformed, and with EIO if there is no quorum.
type Check struct {
	Verdict Verdict // out
	// Token is a fencing token, set by the daemon. CmdSequencer returns the token of the
	// descriptor's lock, and CmdCheck returns the highest token known for the resource.
	Token uint64
	Text  string // the sequencer: out for CmdSequencer, in for CmdCheck
}

// DecodeCheck decodes and validates the argument of CmdSequencer or CmdCheck. b must have TextSize
// bytes.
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

// Encode writes the struct to b, which must have TextSize bytes. It panics if Text is longer than
// MaxSequencer.
func (c Check) Encode(b []byte) {
	_ = b[TextSize-1]
	if len(c.Text) > MaxSequencer {
		panic("ioc: a sequencer is too long")
	}
	order.PutUint32(b, uint32(c.Verdict))
	order.PutUint64(b[8:], c.Token)
	order.PutUint32(b[4:], putText(b, checkHead, c.Text))
}
