package conn

import "sync"

// frame is the memory of one request in flight.
//
// A request that parks keeps its frame. The large buffers belong to the reading role, and a request
// that parks keeps only those that it uses. Most requests use none, so many requests can be parked
// with little memory.
type frame struct {
	unique, node      uint64
	opcode            uint32
	in, out           [1][]byte     // the request; room for the reply
	cancel            chan struct{} // for a request that a directHandler answers
	interrupted       bool          // cancel is closed; guarded by parkedRequests.mu
	size              int           // the memory of the request if it parks
	hasReservedMemory bool          // see Request.PaidBytes
	isOverLimit       bool          // it exceeded its user's limit of memory when it parked

	largeIn, largeOut bool    // in, out are in the large buffers of the reading role
	keptIn, keptOut   *[]byte // these buffers, after the request has parked

	_        [0]uint64 // aligns smallIn and smallOut
	smallIn  [768]byte
	smallOut [1024]byte
}

// parkedBytes is the memory of a parked request without large buffers: its frame, the stack of its
// goroutine, and what its handler has allocated.
const parkedBytes = 12 << 10

// framePool provides the frames and the large buffers.
type framePool struct {
	// large buffers for the next request and its reply; they belong to the reading role
	in, out *[]byte
	frames  sync.Pool // *frame
	buffers sync.Pool // *[]byte, each large enough for any request and reply
}

func (p *framePool) init(maxWrite int) {
	size := max(maxWrite, 64<<10) + 4096
	p.frames.New = func() any { return new(frame) }
	p.buffers.New = func() any { b := make([]byte, size); return &b }
	p.in, p.out = p.largeBuffer(), p.largeBuffer()
}

func (p *framePool) largeBuffer() *[]byte { return p.buffers.Get().(*[]byte) }

// take returns a frame for a request that was read into the large buffer.
func (p *framePool) take(request []byte) *frame {
	h := header(request)
	f := p.frames.Get().(*frame)
	f.unique, f.node, f.opcode, f.size = h.Unique, h.NodeId, h.Opcode, parkedBytes
	if len(request) <= len(f.smallIn) {
		f.in[0] = f.smallIn[:copy(f.smallIn[:], request)]
	} else {
		f.in[0], f.largeIn = request, true
		f.size += len(*p.in)
	}
	if outHeaderSize+maxOutStruct+payloadSize(f.opcode, request) <= len(f.smallOut) {
		f.out[0] = f.smallOut[:]
	} else {
		f.out[0], f.largeOut = *p.out, true
		f.size += len(*p.out)
	}
	return f
}

// keepBuffers gives a frame the large buffers that it uses, and the reading role new ones.
func (p *framePool) keepBuffers(f *frame) {
	if f.largeIn {
		f.keptIn, p.in = p.in, p.largeBuffer()
	}
	if f.largeOut {
		f.keptOut, p.out = p.out, p.largeBuffer()
	}
}

// put returns a frame to the pool, and the large buffers that it kept.
func (p *framePool) put(f *frame) {
	if f.keptIn != nil {
		p.buffers.Put(f.keptIn)
	}
	if f.keptOut != nil {
		p.buffers.Put(f.keptOut)
	}
	f.in[0], f.out[0], f.keptIn, f.keptOut = nil, nil, nil, nil
	f.largeIn, f.largeOut = false, false
	f.cancel, f.interrupted, f.isOverLimit = nil, false, false
	p.frames.Put(f)
}
