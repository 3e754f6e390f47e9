package conn

import (
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// directHandler answers one kind of request by a call of the file system.
//
// The calls stat, mknod, unlink, open, close, flock and read cause most of all requests. For them
// the loop calls the file system itself, with the same arguments as go-fuse's ProtocolServer, which
// would allocate about 1 KiB for each request. All other kinds go through that server.
type directHandler struct {
	requestSize int  // of the fixed part, with the header: the least size of a request
	replySize   int  // of the fixed part, without the header
	mayWait     bool // the call needs a cancel channel; other calls get nil

	// call writes the reply without its header into body, and returns its length. The first
	// replySize bytes of body are 0 before the call.
	call func(fs fuse.RawFileSystem, f *frame, body []byte) (length int, status fuse.Status)
}

// directHandlers are indexed by opcode. An opcode whose element has no call has no direct handler.
var directHandlers = [opSetlkw + 1]directHandler{
	opLookup: {inHeaderSize + 1, sizeOf[fuse.EntryOut](), false,
		func(fs fuse.RawFileSystem, f *frame, body []byte) (int, fuse.Status) {
			name, ok := cutString(f.in[0][inHeaderSize:])
			if !ok {
				return 0, fuse.EIO
			}
			return sizeOf[fuse.EntryOut](), fs.Lookup(nil, header(f.in[0]), name, castTo[fuse.EntryOut](body))
		}},
	opGetattr: {sizeOf[fuse.GetAttrIn](), sizeOf[fuse.AttrOut](), false,
		func(fs fuse.RawFileSystem, f *frame, body []byte) (int, fuse.Status) {
			return sizeOf[fuse.AttrOut](), fs.GetAttr(nil, castTo[fuse.GetAttrIn](f.in[0]), castTo[fuse.AttrOut](body))
		}},
	opMknod: {sizeOf[fuse.MknodIn]() + 1, sizeOf[fuse.EntryOut](), true,
		func(fs fuse.RawFileSystem, f *frame, body []byte) (int, fuse.Status) {
			name, ok := cutString(f.in[0][sizeOf[fuse.MknodIn]():])
			if !ok {
				return 0, fuse.EIO
			}
			return sizeOf[fuse.EntryOut](), fs.Mknod(f.cancel, castTo[fuse.MknodIn](f.in[0]), name, castTo[fuse.EntryOut](body))
		}},
	opUnlink: {inHeaderSize + 1, 0, true,
		func(fs fuse.RawFileSystem, f *frame, _ []byte) (int, fuse.Status) {
			name, ok := cutString(f.in[0][inHeaderSize:])
			if !ok {
				return 0, fuse.EIO
			}
			return 0, fs.Unlink(f.cancel, header(f.in[0]), name)
		}},
	opOpen: {sizeOf[fuse.OpenIn](), sizeOf[fuse.OpenOut](), true,
		func(fs fuse.RawFileSystem, f *frame, body []byte) (int, fuse.Status) {
			return sizeOf[fuse.OpenOut](), fs.Open(f.cancel, castTo[fuse.OpenIn](f.in[0]), castTo[fuse.OpenOut](body))
		}},
	opRead: {sizeOf[fuse.ReadIn](), 0, true,
		func(fs fuse.RawFileSystem, f *frame, body []byte) (int, fuse.Status) {
			in := castTo[fuse.ReadIn](f.in[0])
			if int(in.Size) > len(body) {
				return 0, fuse.EIO
			}
			buf := body[:in.Size:in.Size]
			result, status := fs.Read(f.cancel, in, buf)
			if result == nil {
				return 0, status
			}
			return placeResult(result, status, buf)
		}},
	opRelease: {sizeOf[fuse.ReleaseIn](), 0, false,
		func(fs fuse.RawFileSystem, f *frame, _ []byte) (int, fuse.Status) {
			fs.Release(nil, castTo[fuse.ReleaseIn](f.in[0]))
			return 0, fuse.OK
		}},
	opFlush: {sizeOf[fuse.FlushIn](), 0, true,
		func(fs fuse.RawFileSystem, f *frame, _ []byte) (int, fuse.Status) {
			return 0, fs.Flush(f.cancel, castTo[fuse.FlushIn](f.in[0]))
		}},
	opSetlk: {sizeOf[fuse.LkIn](), 0, true,
		func(fs fuse.RawFileSystem, f *frame, _ []byte) (int, fuse.Status) {
			return 0, fs.SetLk(f.cancel, castTo[fuse.LkIn](f.in[0]))
		}},
	opSetlkw: {sizeOf[fuse.LkIn](), 0, true,
		func(fs fuse.RawFileSystem, f *frame, _ []byte) (int, fuse.Status) {
			return 0, fs.SetLkw(f.cancel, castTo[fuse.LkIn](f.in[0]))
		}},
}

// findDirectHandler returns the handler of a request, or nil if go-fuse's server must answer it.
func findDirectHandler(f *frame) *directHandler {
	if f.opcode >= uint32(len(directHandlers)) || f.largeIn {
		return nil
	}
	h := &directHandlers[f.opcode]
	if h.call == nil || len(f.in[0]) < h.requestSize || header(f.in[0]).TotalExtlen != 0 {
		return nil
	}
	return h
}

// handle calls the file system and returns the reply.
func (h *directHandler) handle(fs fuse.RawFileSystem, f *frame) []byte {
	if h.mayWait {
		// The channel of an earlier request cannot be used again: its handler may have left it to a
		// goroutine.
		f.cancel = make(chan struct{})
	}
	out := f.out[0]
	body := out[outHeaderSize:]
	clear(body[:h.replySize])
	length, status := h.call(fs, f, body)
	if status != fuse.OK {
		return errorReply(out, status, f.unique)
	}
	length += outHeaderSize
	putOutHeader(out, length, 0, f.unique)
	return out[:length]
}

// placeResult moves the data of a Read to the start of buf, where it already is in most cases. It
// returns the length of the data.
func placeResult(result fuse.ReadResult, status fuse.Status, buf []byte) (int, fuse.Status) {
	defer result.Done()
	if status != fuse.OK {
		return 0, status
	}
	data, status := result.Bytes(buf)
	if len(data) > 0 && unsafe.SliceData(data) != unsafe.SliceData(buf) {
		return copy(buf, data), status
	}
	return len(data), status
}
