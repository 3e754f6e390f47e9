package virtualfile

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// rig is a host on a fake clock, and a source of its notice streams.
type rig struct {
	*testing.T
	host   *lockd.Host
	source *NoticeSource
}

type noPollers struct{}

func (noPollers) Wake(*conn.PollWaiters) {}

func runWithRig(t *testing.T, test func(r *rig)) {
	faketime.Test(t, func(t *testing.T) {
		logger := slog.New(slog.DiscardHandler)
		host, _, stop, err := lockdtest.Start(lockd.Config{Logger: logger, Now: func() int64 { return time.Now().UnixNano() }})
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
		synctest.Wait() // Start can return before the host-joined notice is published
		noGroups := func(*lockd.Call) ([]uint32, error) { return nil, nil }
		checker := &permission.Checker{Host: host, Logger: logger, GroupsOf: noGroups}
		test(&rig{T: t, host: host, source: &NoticeSource{Host: host, Permissions: checker, Waker: noPollers{}}})
	})
}

// create makes a node, and returns once its notice has been published.
func (r *rig) create(op *statepb.Make) uint64 {
	r.Helper()
	made, err := r.host.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: op}})
	if err != nil {
		r.Fatal(err)
	}
	synctest.Wait()
	return made.Ino
}

func (r *rig) createFile(name string) uint64 {
	r.Helper()
	return r.create(&statepb.Make{Parent: state.Root, Name: []byte(name), Perm: 0o644})
}

func (r *rig) reload(s *NoticeStream) *NoticeStream {
	x := s.Export(map[uint32]int{})
	s.Release()
	return r.source.Import(x)
}

func read(s *NoticeStream, offset, size int) (string, syscall.Errno) {
	buf := make([]byte, size)
	n, errno := s.Read(new(lockd.Call), uint64(offset), buf)
	return string(buf[:n]), errno
}

// TestReaderGetsEachByteOnce reads a stream with buffers of any size, seeks back as a shell does,
// and reloads. It must get the same text as a reader that takes it all in one read.
func TestReaderGetsEachByteOnce(t *testing.T) {
	random := rand.New(rand.NewPCG(effort.Seed(t), 0))
	runWithRig(t, func(r *rig) {
		reference := r.source.Subscribe(new(lockd.Call), 0, syscall.O_NONBLOCK)
		s := r.source.Subscribe(new(lockd.Call), 0, syscall.O_NONBLOCK)
		all := ""
		offset := 0
		hasSeeked := false

		for step := range 2000 {
			switch random.IntN(6) {
			case 0:
				r.createFile(fmt.Sprint(strings.Repeat("x", random.IntN(100)), step))
				line, errno := read(reference, len(all), 4096)
				if errno != 0 {
					r.Fatalf("no notice of a new file: %v", errno)
				}
				all += line
			case 1:
				s = r.reload(s)
			default:
				unread := all[offset:]
				if isReadable := s.Poll(0, 0) != 0; !hasSeeked && isReadable != (unread != "") {
					r.Fatalf("step %d: readable = %v with %d bytes left", step, isReadable, len(unread))
				}

				size := 1 + random.IntN(400)
				want := unread[:min(size, len(unread))]
				if end := strings.LastIndexByte(want, '\n'); end >= 0 {
					want = want[:end+1]
				}
				got, errno := read(s, offset, size)
				if got != want || (errno == syscall.EAGAIN) != (want == "") {
					r.Fatalf("step %d: read of %d bytes = %q, %v; want %q", step, size, got, errno, want)
				}

				used := len(got)
				if used > 0 && random.IntN(2) == 0 {
					used = 1 + random.IntN(used)
				}
				offset += used
				hasSeeked = used < len(got)
			}
		}
	})
}

func TestReadsAtTheSameOffsetRepeatNothing(t *testing.T) {
	runWithRig(t, func(r *rig) {
		s := r.source.Subscribe(new(lockd.Call), 0, syscall.O_NONBLOCK)
		for _, name := range []string{"first", "second"} {
			r.createFile(name)
			if got, _ := read(s, 0, 4096); strings.Count(got, "\n") != 1 || !strings.Contains(got, name) {
				r.Errorf("read = %q, want only the line about %s", got, name)
			}
		}
	})
}

func TestReaderWithALargeBufferCanSeekBack(t *testing.T) {
	runWithRig(t, func(r *rig) {
		s := r.source.Subscribe(new(lockd.Call), 0, 0)
		for i := range 2 * maxKeptRead / 200 {
			r.createFile(fmt.Sprint(strings.Repeat("x", 200), i))
		}
		r.createFile("last")

		text, _ := read(s, 0, 1<<20)
		first, rest, _ := strings.Cut(text, "\n")
		r.createFile("later") // so that the read returns even if the lines are lost
		if got, _ := read(s, len(first)+1, 1<<20); !strings.HasPrefix(got, rest) {
			r.Errorf("read after a seek to the second line = %.300q, want %.300q", got, rest)
		}
	})
}

func TestStreamEndsAfterTheLineAboutItsRemoval(t *testing.T) {
	for _, reloads := range []bool{false, true} {
		runWithRig(t, func(r *rig) {
			s := r.source.Subscribe(new(lockd.Call), r.createFile("a"), syscall.O_NONBLOCK)
			if _, err := r.host.Remove(nil, &statepb.Remove{Parent: state.Root, Name: []byte("a")}); err != nil {
				r.Fatal(err)
			}
			synctest.Wait()
			if reloads {
				s = r.reload(s)
			}

			text, _ := read(s, 0, 4096)
			if !strings.Contains(text, "removed") {
				r.Errorf("read = %q, want a line about the removal", text)
			}
			if reloads {
				s = r.reload(s)
			}
			if _, errno := read(s, len(text), 4096); errno != syscall.ESTALE || s.Poll(0, 0) == 0 {
				r.Errorf("at the end, read = %v and Poll = %#x; want ESTALE, and readable", errno, s.Poll(0, 0))
			}
		})
	}
}

func TestBlockingReadWaitsForANoticeOrAnInterrupt(t *testing.T) {
	runWithRig(t, func(r *rig) {
		s := r.reload(r.source.Subscribe(new(lockd.Call), 0, 0))
		cancel := make(chan struct{})
		time.AfterFunc(time.Second, func() { close(cancel) })
		if _, errno := s.Read(&lockd.Call{Cancel: cancel}, 0, make([]byte, 4096)); errno != syscall.EINTR {
			r.Errorf("interrupted read = %v, want EINTR", errno)
		}

		result := make(chan string)
		go func() {
			text, _ := read(s, 0, 4096)
			result <- text
		}()
		synctest.Wait()
		r.createFile("awaited")
		if got := <-result; !strings.Contains(got, "awaited") {
			r.Errorf("read = %q, want the line about the new file", got)
		}
	})
}

func TestReaderSeesNoPrivateNamesAfterAReload(t *testing.T) {
	runWithRig(t, func(r *rig) {
		dir := r.create(&statepb.Make{Parent: state.Root, Name: []byte("dir"), Dir: true, Perm: 0o700})
		s := r.reload(r.source.Subscribe(&lockd.Call{UID: 7, GID: 7}, 0, syscall.O_NONBLOCK))
		r.create(&statepb.Make{Parent: dir, Name: []byte("private")})
		r.createFile("public")
		if got, _ := read(s, 0, 4096); strings.Contains(got, "private") || !strings.Contains(got, "public") {
			r.Errorf("read = %q, want only the line about the public file", got)
		}
	})
}
