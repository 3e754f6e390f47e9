package conn

import (
	"bytes"
	"fmt"
	"testing"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// echoFS records every request and echoes its bytes in the reply, so that any misplaced byte shows
// up.
type echoFS struct {
	fuse.RawFileSystem
	status fuse.Status
	apart  bool // Read returns its data in a separate buffer
	asked  []string
}

func (e *echoFS) ask(what string, in any) fuse.Status {
	e.asked = append(e.asked, fmt.Sprintf("%s %+v", what, in))
	return e.status
}

// fill copies the bytes of a request struct into a reply struct.
func fill[I, O any](in *I, out *O) {
	from := unsafe.Slice((*byte)(unsafe.Pointer(in)), sizeOf[I]())
	to := unsafe.Slice((*byte)(unsafe.Pointer(out)), sizeOf[O]())
	for i := range to {
		if to[i] != 0 {
			panic("the reply is not clear")
		}
		to[i] = from[i%len(from)]
	}
}

func (e *echoFS) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	fill(in, out)
	return e.ask("lookup "+name, *in)
}

func (e *echoFS) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	fill(in, out)
	return e.ask("getattr", *in)
}

func (e *echoFS) Mknod(_ <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	fill(in, out)
	return e.ask("mknod "+name, *in)
}

func (e *echoFS) Unlink(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return e.ask("unlink "+name, *in)
}

func (e *echoFS) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	fill(in, out)
	return e.ask("open", *in)
}

func (e *echoFS) Read(_ <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	data := buf[:len(buf)/2]
	if e.apart {
		data = make([]byte, len(buf)/2)
	}
	for i := range data {
		data[i] = byte(i)
	}
	return fuse.ReadResultData(data), e.ask(fmt.Sprint("read ", len(buf)), *in)
}

func (e *echoFS) Release(_ <-chan struct{}, in *fuse.ReleaseIn) { e.ask("release", *in) }

func (e *echoFS) Flush(_ <-chan struct{}, in *fuse.FlushIn) fuse.Status { return e.ask("flush", *in) }

func (e *echoFS) SetLk(_ <-chan struct{}, in *fuse.LkIn) fuse.Status { return e.ask("setlk", *in) }

func (e *echoFS) SetLkw(_ <-chan struct{}, in *fuse.LkIn) fuse.Status { return e.ask("setlkw", *in) }

// TestDirectHandlersMatchGoFuse sends random requests through both the direct handlers and
// go-fuse's server, and checks that the file system gets the same calls and that the replies are
// identical.
func TestDirectHandlersMatchGoFuse(t *testing.T) {
	var ops []uint32
	for op, d := range directHandlers {
		if d.call != nil {
			ops = append(ops, uint32(op))
		}
	}

	property.Check(t, func(t *rapid.T) {
		fsys := &echoFS{RawFileSystem: fuse.NewDefaultRawFileSystem()}
		fsys.status = fuse.Status(rapid.SampledFrom([]int{0, 0, 2, 11, 38}).Draw(t, "status"))
		fsys.apart = rapid.Bool().Draw(t, "apart")
		l := newLoop(-1, 128<<10, fsys, nil, Options{})
		for range 5 {
			op := rapid.SampledFrom(ops).Draw(t, "opcode")
			request := make([]byte, directHandlers[op].requestSize)
			for i := range request {
				request[i] = rapid.Byte().Draw(t, "byte")
			}
			if op == opLookup || op == opMknod || op == opUnlink {
				request = append(request[:len(request)-1], rapid.StringMatching(`[a-z]{1,255}`).Draw(t, "name")+"\x00"...)
			}
			if op == opRead {
				castTo[fuse.ReadIn](request).Size = uint32(rapid.IntRange(0, 128<<10).Draw(t, "size"))
			}
			h := header(request)
			h.Length, h.Opcode, h.TotalExtlen, h.Padding = uint32(len(request)), op, 0, 0
			h.NodeId |= 2 // avoid the root, where go-fuse reserves a name
			h.NodeId &^= 1 << 63

			f := l.startRequest(request)
			if findDirectHandler(f) == nil {
				t.Fatalf("opcode %d has no direct handler", op)
			}
			ours := bytes.Clone(l.handleRequest(f))
			if !l.role.current.CompareAndSwap(f.unique, 0) {
				t.Fatal("the request is not current")
			}
			l.frames.put(f)

			out := *l.frames.largeBuffer()
			n, status := l.server.HandleRequest([][]byte{request}, [][]byte{out})
			if status != fuse.OK || !bytes.Equal(ours, out[:n]) {
				t.Fatalf("opcode %d: %d bytes, go-fuse %d (%v)\n%x\n%x", op, len(ours), n, status, ours, out[:n])
			}
			if last := len(fsys.asked) - 1; fsys.asked[last] != fsys.asked[last-1] {
				t.Fatalf("the direct handler called %s\nbut go-fuse called %s", fsys.asked[last-1], fsys.asked[last])
			}
		}
	})
}
