package ioc

import (
	"math/rand/v2"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// call makes an ioctl, and blocks for as long as the request waits. It returns EINTR if the thread
// handles a signal.
func call(fd int, cmd uint32, b []byte) error {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), uintptr(cmd), uintptr(unsafe.Pointer(&b[0])))
	if errno != 0 {
		return syscall.Errno(errno)
	}
	return nil
}

// Lock requests a lock on a descriptor that has none, and returns r with its output fields set.
func Lock(fd int, r Request) (Request, error) { return request(fd, CmdRequest, r) }

// Convert changes the mode of a descriptor's lock. The descriptor keeps the lock while the
// conversion waits.
func Convert(fd int, r Request) (Request, error) { return request(fd, CmdConvert, r) }

func request(fd int, cmd uint32, r Request) (Request, error) {
	b := make([]byte, RequestSize)
	r.Encode(b)
	if err := call(fd, cmd, b); err != nil {
		return Request{}, err
	}
	return DecodeRequest(b)
}

// Cancel withdraws a waiting Async request or conversion, and returns the lock that remains.
func Cancel(fd int) (Token, error) { return token(fd, CmdCancel) }

// Invalidate marks the value invalid until the next commit. The descriptor must hold PW or EX.
func Invalidate(fd int) error {
	_, err := token(fd, CmdInvalid)
	return err
}

// EndPersistence turns a descriptor's persistent lock into an ordinary one, which is released when
// the descriptor is closed.
func EndPersistence(fd int) error {
	_, err := token(fd, CmdEndPersistence)
	return err
}

// Release releases the lock of a descriptor, or withdraws its request. The descriptor stays open.
func Release(fd int) error {
	_, err := token(fd, CmdRelease)
	return err
}

// TokenOf returns the fencing token of a descriptor's lock.
func TokenOf(fd int) (Token, error) { return token(fd, CmdToken) }

func token(fd int, cmd uint32) (Token, error) {
	b := make([]byte, TokenSize)
	if err := call(fd, cmd, b); err != nil {
		return Token{}, err
	}
	return DecodeToken(b)
}

// SequencerOf returns the sequencer of a descriptor's lock, a string that lets others check the
// lock. The sequencer is in the result's Text field.
func SequencerOf(fd int) (Check, error) {
	b := make([]byte, TextSize)
	if err := call(fd, CmdSequencer, b); err != nil {
		return Check{}, err
	}
	return DecodeCheck(b)
}

// CheckSequencer checks whether the lock that a sequencer identifies is still held. fd may refer to
// any open file or directory in the mount.
func CheckSequencer(fd int, sequencer string) (Check, error) {
	if len(sequencer) > MaxSequencer {
		return Check{}, syscall.EINVAL
	}
	b := make([]byte, TextSize)
	Check{Text: sequencer}.Encode(b)
	if err := call(fd, CmdCheck, b); err != nil {
		return Check{}, err
	}
	return DecodeCheck(b)
}

// ActAlone declares that only the calling thread releases its process's locks; see [Alone]. Passing
// false withdraws the declaration. fd may be any descriptor of the mount. The caller must have
// called runtime.LockOSThread.
func ActAlone(fd int, alone bool) error {
	b := make([]byte, AloneSize)
	Alone{alone}.Encode(b)
	return call(fd, CmdAlone, b)
}

// ReadEntries returns one batch of lock descriptions from an open directory below .lockfs/held or
// .lockfs/waiting. Set next to 0 for the first batch, and to the previous result's Next field for
// each later one. See [Entries].
func ReadEntries(fd int, next uint32) (Entries, error) {
	b := make([]byte, ValueSize)
	Entries{Next: next}.Encode(b)
	if err := call(fd, CmdEntries, b); err != nil {
		return Entries{}, err
	}
	return DecodeEntries(b)
}

// LeaseOf returns the time left on the lease of the host that serves the descriptor. If grace is
// not 0, the call also sets the holder's grace period; see [Lease].
func LeaseOf(fd int, grace time.Duration) (Lease, error) {
	return callLease(fd, Lease{Grace: grace})
}

// IsDraining reports whether the daemon that serves the descriptor is shutting down; see [Lease].
func IsDraining(fd int) (bool, error) {
	l, err := callLease(fd, Lease{AsksDrain: true})
	return l.Draining, err
}

func callLease(fd int, l Lease) (Lease, error) {
	b := make([]byte, LeaseSize)
	l.Encode(b)
	if err := call(fd, CmdLease, b); err != nil {
		return Lease{}, err
	}
	return DecodeLease(b)
}

// CallTerms performs the operation t.Op on a hold or a keyed lock. See [Terms].
func CallTerms(fd int, t Terms) (Terms, error) {
	if len(t.Note) > MaxNote {
		return Terms{}, syscall.EINVAL
	}
	b := make([]byte, TermsSize)
	t.Encode(b)
	if err := call(fd, CmdTerms, b); err != nil {
		return Terms{}, err
	}
	return DecodeTerms(b)
}

// TakeNotice removes and returns the oldest notice of a descriptor. It returns EAGAIN if none is
// queued.
func TakeNotice(fd int) (Notice, error) {
	b := make([]byte, TextSize)
	if err := call(fd, CmdNotice, b); err != nil {
		return Notice{}, err
	}
	return DecodeNotice(b)
}

// InfoOf describes a descriptor and its lock. It returns ENOTTY if the descriptor does not belong
// to lockfs.
func InfoOf(fd int) (Info, error) {
	b := make([]byte, TextSize)
	if err := call(fd, CmdInfo, b); err != nil {
		return Info{}, err
	}
	return DecodeInfo(b)
}

// GetValue reads the whole value through a descriptor, regardless of its file offset.
func GetValue(fd int) (Value, error) {
	b := make([]byte, ValueSize)
	for {
		whole, same, err := getOnce(fd, b)
		if err != nil || same {
			return whole, err
		}
	}
}

// getOnce makes one attempt to read the whole value, which may take several ioctl(2) calls. The
// second result is false if a commit changed the value between those calls.
func getOnce(fd int, b []byte) (whole Value, same bool, err error) {
	for {
		Value{Offset: uint64(len(whole.Data))}.Encode(b)
		if err := call(fd, CmdValueGet, b); err != nil {
			return Value{}, false, err
		}
		piece, err := DecodeValue(b)
		if err != nil {
			return Value{}, false, err
		}

		if whole.Data == nil {
			whole = Value{Generation: piece.Generation, Size: piece.Size, Valid: piece.Valid, Data: make([]byte, 0, piece.Size)}
		} else if piece.Generation != whole.Generation || piece.Size != whole.Size {
			return Value{}, false, nil
		}
		whole.Data = append(whole.Data, piece.Data...)
		if len(whole.Data) >= int(whole.Size) || len(piece.Data) == 0 {
			return whole, true, nil
		}
	}
}

// SetValue replaces the whole value through a descriptor, commits it and returns the new
// generation.
func SetValue(fd int, data []byte) (generation uint64, err error) {
	if uint64(len(data)) > 1<<32-1 {
		return 0, syscall.EFBIG
	}
	b := make([]byte, ValueSize)
	if err := sendPieces(fd, CmdValueSet, b, data); err != nil {
		return 0, err
	}
	v, err := DecodeValue(b)
	return v.Generation, err
}

// Commit atomically stores all values in the given update. If one particular file causes it to
// fail, the error is a *FileError.
func Commit(fd int, u Update) error {
	encoding := u.Encode()
	if len(encoding) > MaxUpdateSize {
		return syscall.E2BIG
	}
	b := make([]byte, ValueSize)
	err := sendPieces(fd, CmdUpdate, b, encoding)
	v, _ := DecodeValue(b)
	hasFileNumber := v.Size == 0 && v.Offset > 0 && v.Offset <= uint64(len(u.Files))
	if err != nil && hasFileNumber {
		return &FileError{Name: u.Files[v.Offset-1].Name, Err: err}
	}
	return err
}

// sendPieces sends data in as many ioctls as it takes. On return, b contains the last reply.
func sendPieces(fd int, cmd uint32, b, data []byte) error {
	for offset, tag := 0, rand.Uint64(); ; {
		n := min(MaxPiece, len(data)-offset)
		Value{Offset: uint64(offset), Generation: tag, Size: uint32(len(data)), Data: data[offset : offset+n]}.Encode(b)
		offset += n
		if err := call(fd, cmd, b); err != nil || offset == len(data) {
			return err
		}
	}
}
