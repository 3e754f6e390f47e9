package conn

import (
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// directHandler handles one kind of request by calling the file system directly.
//
// Most requests come from stat, mknod, unlink, open, close, flock and read. For these, the loop
// bypasses go-fuse's ProtocolServer, which allocates about 1 KiB per request, and passes the file
// system the same arguments itself. All other requests go through the ProtocolServer.
type directHandler struct {
	requestSize int  // minimum request size, including the header
	replySize   int  // size of the reply's fixed part, excluding the header
	mayWait     bool // the call needs a cancel channel; other calls get nil

	// call writes the reply's body and returns its length. The first replySize bytes of body are
	// zeroed beforehand.
	call func(fs fuse.RawFileSystem, f *frame, body []byte) (length int, status fuse.Status)
}

// directHandlers is indexed by opcode. Opcodes without a direct handler have a nil call.
var directHandlers = [opSetlkw + 1]directHandler{
	opLookup: {inHeaderSize + 1, sizeOf[fuse.EntryOut](), false,
		func(fs fuse.RawFileSystem, f *frame, body []byte) (int, fuse.Status) {
			name, ok := cutString(f.in[0][inHeaderSize:])
			if !ok {
				return 0, fuse.EIO
			}
			return sizeOf[fuse.EntryOut](), fs.Lookup(nil, header(f.in[0]), name, castTo[fuse.EntryOut](body))
		}},
	opGetattr: {sizeOf[fuse.GetAttrIn](), sizeOf[fuse.AttrOut](), true,
		func(fs fuse.RawFileSystem, f *frame, body []byte) (int, fuse.Status) {
			return sizeOf[fuse.AttrOut](), fs.GetAttr(f.cancel, castTo[fuse.GetAttrIn](f.in[0]), castTo[fuse.AttrOut](body))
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

// findDirectHandler returns the fast-path handler for a request, which calls the file system
// without involving go-fuse. It returns nil if the request must go through go-fuse's
// ProtocolServer.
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
		// An earlier request's channel cannot be reused, because its handler may have passed it to
		// a goroutine that is still running.
		f.cancel, f.nextCancel = f.nextCancel, nil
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

// placeResult makes sure that the data returned by a Read is at the start of buf, and returns its
// length. Usually the data is already there, and nothing is copied.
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
