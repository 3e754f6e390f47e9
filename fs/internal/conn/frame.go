package conn

import "sync"

// frame holds the buffers and state of one in-flight request. The request keeps its frame when it
// parks.
//
// A frame has small buffers of its own. A request or reply that does not fit uses a large buffer,
// borrowed from the goroutine that is reading requests. If the request parks, it keeps the borrowed
// buffer. Most requests need no large buffer, so parked requests use little memory.
type frame struct {
	unique, node      uint64
	opcode            uint32
	in, out           [1][]byte     // the request; the buffer for the reply
	cancel            chan struct{} // set only for requests handled by a directHandler
	nextCancel        chan struct{} // made after a reply, when no client is waiting for us
	interrupted       bool          // cancel is closed; guarded by parkedRequests.mu
	size              int           // bytes charged to the user if the request parks
	hasReservedMemory bool          // see Request.PaidBytes
	isOverLimit       bool          // the user's memory limit was exceeded when it parked

	largeIn, largeOut bool    // in or out points into a large buffer of the reading role
	keptIn, keptOut   *[]byte // the large buffers taken over when the request parked

	_        [0]uint64 // aligns smallIn and smallOut
	smallIn  [768]byte
	smallOut [1024]byte
}

// parkedBytes estimates the memory used by a parked request, excluding large buffers: its frame,
// its goroutine's stack, and its handler's allocations.
const parkedBytes = 12 << 10

// framePool recycles request frames, and the large buffers used for big requests and replies.
type framePool struct {
	// in and out are the large buffers that the reader uses for the next request and its reply.
	in, out *[]byte
	frames  sync.Pool // *frame
	buffers sync.Pool // *[]byte, each large enough for any request and reply
}

func (p *framePool) init(maxWrite int) {
	size := max(maxWrite, 64<<10) + 4096
	p.frames.New = func() any { return &frame{nextCancel: make(chan struct{})} }
	p.buffers.New = func() any { b := make([]byte, size); return &b }
	p.in, p.out = p.largeBuffer(), p.largeBuffer()
}

func (p *framePool) largeBuffer() *[]byte { return p.buffers.Get().(*[]byte) }

// take returns a frame for a request that has just been read into the pool's input buffer, p.in. A
// small request is copied into the frame. A large one stays in p.in, and the frame points to it.
func (p *framePool) take(request []byte) *frame {
	h := header(request)
	f := p.frames.Get().(*frame)
	f.unique = h.Unique
	f.node = h.NodeId
	f.opcode = h.Opcode
	f.size = parkedBytes
	if len(request) <= len(f.smallIn) {
		f.in[0] = f.smallIn[:copy(f.smallIn[:], request)]
	} else {
		f.in[0] = request
		f.largeIn = true
		f.size += len(*p.in)
	}
	if outHeaderSize+maxOutStruct+payloadSize(f.opcode, request) <= len(f.smallOut) {
		f.out[0] = f.smallOut[:]
	} else {
		f.out[0] = *p.out
		f.largeOut = true
		f.size += len(*p.out)
	}
	return f
}

// keepBuffers is called when a request parks. It transfers any large buffers that the request has
// borrowed from the pool to f. The pool gets new buffers, so that the next request cannot overwrite
// the data.
func (p *framePool) keepBuffers(f *frame) {
	if f.largeIn {
		f.keptIn, p.in = p.in, p.largeBuffer()
	}
	if f.largeOut {
		f.keptOut, p.out = p.out, p.largeBuffer()
	}
}

// put returns a finished request's frame to the pool, along with any large buffers that the request
// kept while it was parked.
func (p *framePool) put(f *frame) {
	if f.keptIn != nil {
		p.buffers.Put(f.keptIn)
	}
	if f.keptOut != nil {
		p.buffers.Put(f.keptOut)
	}
	f.in[0] = nil
	f.out[0] = nil
	f.keptIn = nil
	f.keptOut = nil
	f.largeIn = false
	f.largeOut = false
	f.cancel = nil
	if f.nextCancel == nil {
		f.nextCancel = make(chan struct{})
	}
	f.interrupted = false
	f.isOverLimit = false
	p.frames.Put(f)
}
