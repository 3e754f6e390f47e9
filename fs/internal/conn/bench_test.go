package conn

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unsafe"

	gofs "github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// The benchmarks alternate between three servers that handle the same system calls:
//
//	conn      this package's Loop over a testFS
//	server    go-fuse's own Server over the same testFS
//	loopback  go-fuse's loopback file system (its fs bridge) over a tmpfs directory
//
// Each server is a separate process. So is the client, which makes raw system calls on dedicated
// threads. Each result is the median latency of a call in µs or, with several threads, the mean
// interval between calls. For handoff, it is the time from one thread's unlock until a waiting
// thread gets the lock.

var benchServers = []string{"conn", "server", "loopback"}

// benchOps are the operations that the client can measure. Caching is off, so every stat and read
// reaches the server.
var benchOps = []string{"stat", "open+close", "flock+unlock", "read"}

func init() {
	children["bench-server"] = func(args []string) error {
		kind, dir := args[0], args[1]
		fsys := newTestFS()
		fsys.quiet = true
		switch kind {
		case "conn":
			mount, err := fusemount.New(fusemount.Options{MountPoint: dir, AllowOther: true})
			if err != nil {
				return err
			}
			fsys.loop = NewLoop(mount, fsys, fsys, Options{})
			go func() { _ = fsys.loop.Serve() }()
			<-fsys.loop.Ready()
		case "server":
			s, err := fuse.NewServer(fsys, dir, &fuse.MountOptions{DirectMountStrict: true, EnableLocks: true,
				Options: []string{"default_permissions"}, AllowOther: true, Name: "lockfsbench"})
			if err != nil {
				return err
			}
			go s.Serve()
		case "loopback":
			for i := range 8 {
				if err := os.WriteFile(fmt.Sprintf("%s/file-%d", args[2], i), []byte(testData), 0o644); err != nil {
					return err
				}
			}
			root, err := gofs.NewLoopbackRoot(args[2])
			if err != nil {
				return err
			}
			var zero time.Duration
			if _, err := gofs.Mount(dir, root, &gofs.Options{AttrTimeout: &zero, EntryTimeout: &zero, MountOptions: fuse.MountOptions{
				DirectMountStrict: true, EnableLocks: true, Options: []string{"default_permissions"}, AllowOther: true,
				DisabledCapabilities: fuse.CAP_PASSTHROUGH}}); err != nil {
				return err
			}
		}
		fmt.Println("ready")
		_, _ = io.Copy(io.Discard, os.Stdin)
		_ = unix.Unmount(dir, unix.MNT_DETACH)
		return nil
	}
	children["bench-client"] = benchClient
}

// benchClient reads lines of the form "OP DIR THREADS TIMES", runs each benchmark, and prints "P50
// P99 MEAN" in ns.
func benchClient([]string) error {
	runtime.GOMAXPROCS(16) // a goroutine in a raw system call keeps its P
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		f := strings.Fields(lines.Text())
		threads, _ := strconv.Atoi(f[2])
		times, _ := strconv.Atoi(f[3])
		if f[0] == "handoff" {
			if err := benchHandoff(f[1]+"/file-0", times); err != nil {
				return err
			}
			continue
		}

		took := make([]int64, threads*times)
		var group errgroup
		begin := monotonic()
		for i := range threads {
			group.Go(func() error {
				lockThread()
				call, err := benchCall(f[0], f[1]+"/file-"+strconv.Itoa(i))
				if err != nil {
					return err
				}
				mine := took[i*times : (i+1)*times]
				for j := range mine {
					start := monotonic()
					if errno := call(); errno != 0 {
						return fmt.Errorf("%s: %w", f[0], errno)
					}
					mine[j] = monotonic() - start
				}
				return nil
			})
		}
		if err := group.Wait(); err != nil {
			return err
		}

		mean := (monotonic() - begin) / int64(threads*times)
		slices.Sort(took)
		fmt.Println(took[len(took)/2], took[len(took)*99/100], mean)
	}
	return nil
}

// benchHandoff measures the time from one thread's unlock until a waiting thread gets the lock.
func benchHandoff(path string, times int) error {
	var fds [2]int
	var err error
	for i := range fds {
		if fds[i], err = unix.Open(path, unix.O_RDONLY, 0); err != nil {
			return err
		}
		defer unix.Close(fds[i])
	}

	ask, locked := make(chan bool), make(chan int64)
	defer close(ask)
	go func() {
		lockThread()
		for range ask {
			if err := unix.Flock(fds[1], unix.LOCK_EX); err != nil {
				panic(err)
			}
			locked <- monotonic()
			_ = unix.Flock(fds[1], unix.LOCK_UN)
			locked <- 0
		}
	}()

	lockThread()
	took := make([]int64, times)
	for i := range took {
		if err := unix.Flock(fds[0], unix.LOCK_EX); err != nil {
			return err
		}
		ask <- true
		time.Sleep(200 * time.Microsecond) // let the other thread start waiting
		begin := monotonic()
		if err := unix.Flock(fds[0], unix.LOCK_UN); err != nil {
			return err
		}
		took[i] = <-locked - begin
		<-locked
	}

	slices.Sort(took)
	fmt.Println(took[times/2], took[times*99/100], took[times/2])
	return nil
}

// benchCall returns a function that performs op once, using only raw system calls.
func benchCall(op, path string) (func() unix.Errno, error) {
	name, err := unix.BytePtrFromString(path)
	if err != nil {
		return nil, err
	}
	at := uintptr(unsafe.Pointer(name))
	flags := unix.O_RDONLY
	if op == "read" {
		flags |= unix.O_DIRECT // otherwise loopback would read from the page cache
	}
	fd, err := unix.Open(path, flags, 0)
	if err != nil {
		return nil, err
	}
	pinned := func() { runtime.KeepAlive(name) }
	atCWD := -100
	switch op {
	case "stat":
		var st unix.Stat_t
		return func() unix.Errno {
			defer pinned()
			_, _, errno := unix.RawSyscall6(unix.SYS_NEWFSTATAT, uintptr(fd), uintptr(unsafe.Pointer(&empty)), uintptr(unsafe.Pointer(&st)), unix.AT_EMPTY_PATH, 0, 0)
			return errno
		}, nil
	case "open+close":
		return func() unix.Errno {
			defer pinned()
			fd, _, errno := unix.RawSyscall6(unix.SYS_OPENAT, uintptr(atCWD), at, unix.O_RDONLY, 0, 0, 0)
			if errno == 0 {
				_, _, _ = unix.RawSyscall(unix.SYS_CLOSE, fd, 0, 0)
			}
			return errno
		}, nil
	case "flock+unlock":
		return func() unix.Errno {
			_, _, errno := unix.RawSyscall(unix.SYS_FLOCK, uintptr(fd), unix.LOCK_EX, 0)
			if errno == 0 {
				_, _, errno = unix.RawSyscall(unix.SYS_FLOCK, uintptr(fd), unix.LOCK_UN, 0)
			}
			return errno
		}, nil
	case "read":
		var buf [64]byte
		return func() unix.Errno {
			_, _, errno := unix.RawSyscall6(unix.SYS_PREAD64, uintptr(fd), uintptr(unsafe.Pointer(&buf)), 64, 0, 0, 0)
			return errno
		}, nil
	}
	return nil, errors.New("no such operation: " + op)
}

var empty [1]byte

// piped is a child process that reads commands from its standard input and writes results to its
// standard output, one per line.
type piped struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Scanner
}

func startPiped(b *testing.B, name string, args ...string) *piped {
	b.Helper()
	p := &piped{cmd: selfCommand(name, args...)}
	p.cmd.Stderr = os.Stderr
	p.in, _ = p.cmd.StdinPipe()
	out, _ := p.cmd.StdoutPipe()
	p.out = bufio.NewScanner(out)
	if err := p.cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		p.in.Close()
		kill := time.AfterFunc(limit, func() { _ = p.cmd.Process.Kill() })
		_ = p.cmd.Wait()
		kill.Stop()
	})
	return p
}

func (p *piped) line(b *testing.B) string {
	b.Helper()
	if !p.out.Scan() {
		b.Fatalf("child %v exited unexpectedly", p.cmd.Args)
	}
	return p.out.Text()
}

// BenchmarkCalls compares the latency of system calls on three FUSE servers: this package's Loop,
// and two from go-fuse (see benchServers). It measures each call at several thread counts, and also
// reports the ratio of each go-fuse server's time to the Loop's. Each iteration makes a batch of
// calls on every server.
func BenchmarkCalls(b *testing.B) {
	fixture.NeedFUSE(b)
	memory := b.TempDir()
	if err := unix.Mount("tmpfs", memory, "tmpfs", 0, ""); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = unix.Unmount(memory, unix.MNT_DETACH) })

	dirs := map[string]string{}
	for _, kind := range benchServers {
		dirs[kind] = b.TempDir()
		s := startPiped(b, "bench-server", kind, dirs[kind], memory)
		s.line(b)
		b.Cleanup(func() { _ = unix.Unmount(dirs[kind], unix.MNT_DETACH) })
	}

	client := startPiped(b, "bench-client")
	b.Run("handoff", func(b *testing.B) { benchRounds(b, client, dirs, "handoff", 2) })
	for _, threads := range []int{1, 8} {
		for _, op := range benchOps {
			b.Run(fmt.Sprintf("%s/threads=%d", op, threads), func(b *testing.B) {
				benchRounds(b, client, dirs, op, threads)
			})
		}
	}
}

func benchRounds(b *testing.B, client *piped, dirs map[string]string, op string, threads int) {
	figures := map[string][]float64{}
	for b.Loop() {
		for _, kind := range benchServers {
			fmt.Fprintln(client.in, op, dirs[kind], threads, 1000/threads)
			var p50, p99, mean float64
			if _, err := fmt.Sscan(client.line(b), &p50, &p99, &mean); err != nil {
				b.Fatal(err)
			}
			figure := p50
			if threads > 2 {
				figure = mean
			}
			figures[kind] = append(figures[kind], figure/1000)
		}
	}

	median := func(kind string) float64 {
		slices.Sort(figures[kind])
		return figures[kind][len(figures[kind])/2]
	}
	b.ReportMetric(0, "ns/op")
	for _, kind := range benchServers {
		b.ReportMetric(median(kind), kind+"-µs")
		if kind != "conn" {
			b.ReportMetric(median(kind)/median("conn"), kind+"/conn")
		}
	}
}

// BenchmarkHandle measures the cost of handling a request without the kernel, through go-fuse's
// server and through the loop's direct handler.
func BenchmarkHandle(b *testing.B) {
	fsys := newTestFS()
	l := newLoop(-1, 128<<10, fsys, fsys, Options{})
	fsys.loop = l
	request := make([]byte, 56) // GETATTR
	h := header(request)
	*h = fuse.InHeader{Length: uint32(len(request)), Opcode: 3, Unique: 2, NodeId: 1}
	b.Run("gofuse", func(b *testing.B) {
		b.ReportAllocs()
		in, out := [1][]byte{request}, [1][]byte{*l.frames.out}
		for b.Loop() {
			l.server.HandleRequest(in[:], out[:])
		}
	})
	b.Run("conn", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			f := l.startRequest(request)
			if l.handleRequest(f) == nil || !l.role.current.CompareAndSwap(f.unique, 0) {
				b.Fatal("no reply")
			}
			l.frames.put(f)
		}
	})
}
