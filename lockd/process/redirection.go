package process

import (
	"cmp"
	"sync"
	"sync/atomic"
)

// Redirection follows the command whose output goes to a file, as in `generate >FILE`. It tells when
// that command has ended, while the close or exit is still waiting for the reply to its FLUSH.
//
// The command is the process that opened the file. But dash and Python's subprocess open the file
// themselves, and close it again without having written. The command is then their child:
//
//   - If no child has ended yet, it is the one that is still running.
//   - Otherwise, it is the last to end, provided that this was the only child or has added to the
//     output, and that no other still has the file. If not, it was a helper, and the opener's close
//     ends the command normally.
//
// The zero value is ready to use.
type Redirection struct {
	phase atomic.Uint32

	// mu is held while /proc is read. That can wait for a process in execve(2), so such a process must
	// never wait for mu.
	mu        sync.Mutex
	command   uint32 // 0 for the opener
	lastChild EndedChild
}

// These are the phases of a Redirection. They only increase, and are handed over in a reload.
//
// A descriptor that is only a lock must not pay for a look into /proc. So the opener's closes may be
// skipped until something else happens. NoteClose then checks whether the opener still has the file.
const (
	phaseUnused uint32 = iota
	phaseOpenerUnchecked
	phaseFollowing
	phaseEnding // the output has yet to be committed or discarded, and no other close may do that
	phaseOver
)

// EndedChild describes the last of the command's children to have given up the file. It follows the
// compatibility rules of fs.Handover.
type EndedChild struct {
	PID             uint32 // 0 if there is none
	OutputLength    int    // at that time
	IsKilledCommand bool   // it was killed, and it is the command unless its parent writes
}

// A Close describes a FLUSH of a redirection.
type Close struct {
	Thread       uint32
	Exit         Exit
	HasWritten   bool // the closing process has uncommitted writes
	OutputLength int  // of all uncommitted output
}

// CloseOutcome says what a close means for the output of a command.
type CloseOutcome uint8

const (
	NoCommand       CloseOutcome = iota // the command has ended before, or cannot be inspected
	CloserStays                         // the process has another descriptor of the file
	OtherLeaves                         // the process is not the command, or has passed that role on
	CommandEnds                         // the output is complete
	CommandIsKilled                     // the output must be discarded
)

// IsUnused reports whether the opener's close may be skipped, if it has nothing to commit.
func (r *Redirection) IsUnused() bool { return r.phase.Load() == phaseUnused }

// IsOver reports whether the command has ended.
func (r *Redirection) IsOver() bool { return r.phase.Load() == phaseOver }

// Begin records that no further close of the opener will be skipped. It must precede NoteClose.
func (r *Redirection) Begin() { r.phase.CompareAndSwap(phaseUnused, phaseOpenerUnchecked) }

// NoteWriteOfOpener is like Begin, but also proves that the opener still has the file.
func (r *Redirection) NoteWriteOfOpener() {
	r.Begin()
	r.phase.CompareAndSwap(phaseOpenerUnchecked, phaseFollowing)
}

// End must be called once the command's output has been committed or discarded, or if the opener's
// normal exit is skipped.
func (r *Redirection) End() { r.phase.Store(phaseOver) }

// NoteClose inspects the process that is closing d. d.Opener must be a process ID. Unlike the methods
// above, it can block, so the goroutine that reads the FUSE device must not call it.
func (r *Redirection) NoteClose(c Close, d Descriptor) CloseOutcome {
	if !c.Exit.IsExiting && isInExec(c.Thread) {
		return CloserStays // inspecting it would wait for this very close
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch r.phase.Load() {
	case phaseEnding:
		return OtherLeaves
	case phaseOver:
		return NoCommand
	}

	closer := Tgid(c.Thread)
	if r.phase.Load() == phaseOpenerUnchecked {
		hasOpenerLeft := closer != d.Opener && hasGivenUp(d.Opener, d.File)
		if r.phase.CompareAndSwap(phaseOpenerUnchecked, phaseFollowing) && hasOpenerLeft {
			r.command = topmostSharer(closer, d.File)
		}
	}
	if command := cmp.Or(r.command, d.Opener); closer != command {
		return r.noteCloseOfOther(c, d.File, closer, command)
	}
	return r.noteCloseOfCommand(c, d, closer)
}

func (r *Redirection) noteCloseOfCommand(c Close, d Descriptor, command uint32) CloseOutcome {
	if c.Exit.IsExiting {
		return r.endCommand(c.Exit.IsKilled)
	}
	switch remainingAccess(c, d.File) {
	case unknownAccess:
		return NoCommand
	case accessUntilExec, lastingAccess:
		return CloserStays
	}

	if c.HasWritten {
		return r.endCommand(false)
	}
	if r.lastChild.PID != 0 {
		return r.endCommand(r.lastChild.IsKilledCommand && !hasRunningChild(command, d, r.lastChild.PID))
	}
	if child := findRunningChild(command, d); child != 0 {
		r.command = child
		return OtherLeaves
	}
	return r.endCommand(false)
}

func (r *Redirection) endCommand(isKilled bool) CloseOutcome {
	r.phase.Store(phaseEnding)
	if isKilled {
		return CommandIsKilled
	}
	return CommandEnds
}

func (r *Redirection) noteCloseOfOther(c Close, file File, closer, command uint32) CloseOutcome {
	var st stat
	isChild := st.read(closer) == nil && st.ppid == command
	// A child that drops the file before it runs a program was not meant to get it.
	isBystander := !c.Exit.IsExiting && st.flags&pfForkNoExec != 0
	if !c.HasWritten && (!isChild || isBystander) {
		return OtherLeaves
	}
	if access := remainingAccess(c, file); access == accessUntilExec || access == lastingAccess {
		return CloserStays
	}

	// An exit sends one FLUSH for each descriptor, and the first one counts.
	if isChild && closer != r.lastChild.PID {
		isCommand := r.lastChild.PID == 0 || c.OutputLength != r.lastChild.OutputLength
		r.lastChild = EndedChild{PID: closer, OutputLength: c.OutputLength, IsKilledCommand: isCommand && c.Exit.IsKilled}
	}
	return OtherLeaves
}

// RedirectionHandover is a Redirection's state in a reload. It follows the compatibility rules of
// fs.Handover.
type RedirectionHandover struct {
	Phase     uint32
	Command   uint32
	LastChild EndedChild
}

// Export returns the state for a reload.
func (r *Redirection) Export() RedirectionHandover {
	r.mu.Lock()
	defer r.mu.Unlock()
	return RedirectionHandover{Phase: r.phase.Load(), Command: r.command, LastChild: r.lastChild}
}

// Import restores the result of Export, before the first close.
func (r *Redirection) Import(x RedirectionHandover) {
	r.phase.Store(x.Phase)
	r.command = x.Command
	r.lastChild = x.LastChild
}
