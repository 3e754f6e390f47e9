package ioc

// Value is the argument of CmdValueGet and CmdValueSet, and carries one piece of a file's value. A
// value longer than MaxPiece bytes takes several calls.
//
// CmdValueGet returns the bytes that read(2) on the descriptor would return at Offset. If
// Generation changes between two pieces, the caller must start over. The descriptor needs the same
// lock as for read(2), but need not be open for reading.
//
// CmdValueSet accumulates pieces in the descriptor. A piece with Offset 0 starts a new value, and
// each further piece must start where the previous one ended. Once it has Size bytes, the daemon
// commits them as the whole value and returns the new Generation. Any uncommitted write(2) data on
// the descriptor is discarded.
//
// CmdValueSet needs a PW or EX lock or, in the posix view, write permission. It fails with EINVAL
// if a piece has the wrong Offset, and with EFBIG if Size exceeds the limit for values.
type Value struct {
	Offset uint64 // in
	// Generation is the value's generation on output. As input to CmdValueSet, it is an arbitrary
	// tag that must be the same in all pieces of one value, so that the daemon can tell them from
	// pieces that other threads send.
	Generation uint64
	Size       uint32 // size of the whole value; out for get, in for set
	Valid      bool   // out
	Data       []byte // this piece; out for get, in for set
}

// DecodeValue decodes and validates a Value struct. b must have ValueSize bytes, and the decoded
// Data shares memory with it.
func DecodeValue(b []byte) (Value, error) {
	if err := expect(b, ValueSize, "value"); err != nil {
		return Value{}, err
	}
	n, valid := order.Uint32(b[20:]), order.Uint32(b[24:])
	v := Value{Offset: order.Uint64(b), Generation: order.Uint64(b[8:]), Size: order.Uint32(b[16:]), Valid: valid == 1}
	switch {
	case n > MaxPiece:
		return Value{}, malformed("piece of %d bytes, at most %d", n, MaxPiece)
	case valid > 1 || order.Uint32(b[28:]) != 0:
		return Value{}, malformed("padding is not zero")
	case n > 0 && (v.Offset > uint64(v.Size) || uint64(n) > uint64(v.Size)-v.Offset):
		return Value{}, malformed("piece of %d bytes at %d is past the size %d", n, v.Offset, v.Size)
	}
	v.Data = b[valueHead : valueHead+int(n) : valueHead+int(n)]
	return v, nil
}

// Encode writes the struct to b, which must have ValueSize bytes. It panics if Data is longer than
// MaxPiece.
func (v Value) Encode(b []byte) {
	_ = b[ValueSize-1]
	if len(v.Data) > MaxPiece {
		panic("ioc: a piece of a value is too long")
	}
	order.PutUint64(b, v.Offset)
	order.PutUint64(b[8:], v.Generation)
	order.PutUint32(b[16:], v.Size)
	order.PutUint32(b[20:], uint32(len(v.Data)))
	order.PutUint64(b[24:], 0)
	if v.Valid {
		order.PutUint32(b[24:], 1)
	}
	clear(b[valueHead+copy(b[valueHead:], v.Data):])
}
