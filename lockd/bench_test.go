package lockd_test

import (
	"fmt"
	"iter"
	"log/slog"
	"runtime"
	"testing"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// strangers is a fake lockd.Processes whose processes have no open files other than the descriptor
// that makes the request.
type strangers struct{ *processes }

func (s strangers) Owner(tid uint32, _ process.File) lockd.Owner {
	return stranger{owner{s.processes, tid}}
}

type stranger struct{ owner }

func (stranger) Files() iter.Seq2[process.File, int] { return func(func(process.File, int) bool) {} }

// startBench starts a host with files at /d/0, /d/1 … and returns their inodes.
func startBench(b testing.TB, files int) (*lockd.Host, []uint64) {
	b.Helper()
	h, _, stop, err := lockdtest.Start(lockd.Config{Logger: slog.New(slog.DiscardHandler), Processes: strangers{newProcesses()}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(stop)
	dir := benchMake(b, h, state.Root, "d", true)
	inos := make([]uint64, files)
	for i := range inos {
		inos[i] = benchMake(b, h, dir, fmt.Sprint(i), false)
	}
	return h, inos
}

func benchMake(b testing.TB, h *lockd.Host, parent uint64, name string, dir bool) uint64 {
	b.Helper()
	res, err := h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{
		Parent: parent, Name: []byte(name), Dir: dir, Perm: 0o755, Lock: true,
	}}})
	if err != nil {
		b.Fatal(err)
	}
	return res.Ino
}

// BenchmarkWarm takes and releases a cached lock.
func BenchmarkWarm(b *testing.B) {
	for _, mode := range []queue.Mode{queue.PR, queue.EX} {
		b.Run(mode.String(), func(b *testing.B) {
			h, inos := startBench(b, 1)
			var l lockd.Lock
			call := lockd.Call{PID: 1}
			r := lockd.Request{Ino: inos[0], Mode: mode}
			b.ReportAllocs()
			for b.Loop() {
				if err := h.Lock(&call, &l, r); err != nil {
					b.Fatal(err)
				}
				h.Release(&l)
			}
		})
	}
}

// BenchmarkWarmParallel takes and releases cached locks in one goroutine per CPU. Each goroutine
// uses its own file.
func BenchmarkWarmParallel(b *testing.B) {
	h, inos := startBench(b, runtime.GOMAXPROCS(0))
	next := make(chan uint64, len(inos))
	for _, ino := range inos {
		next <- ino
	}
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		var l lockd.Lock
		call := lockd.Call{PID: 1}
		r := lockd.Request{Ino: <-next, Mode: queue.EX}
		for pb.Next() {
			if err := h.Lock(&call, &l, r); err != nil {
				b.Error(err)
				return
			}
			h.Release(&l)
		}
	})
}

// BenchmarkHandOff passes one lock between contending goroutines.
func BenchmarkHandOff(b *testing.B) {
	h, inos := startBench(b, 1)
	r := lockd.Request{Ino: inos[0], Mode: queue.EX}
	b.SetParallelism(1)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		var l lockd.Lock
		for pb.Next() {
			if err := h.Lock(nil, &l, r); err != nil {
				b.Error(err)
				return
			}
			h.Release(&l)
		}
	})
}

// BenchmarkConvert converts a lock to EX and back.
func BenchmarkConvert(b *testing.B) {
	h, inos := startBench(b, 1)
	var l lockd.Lock
	if err := h.Lock(nil, &l, lockd.Request{Ino: inos[0], Mode: queue.PR}); err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		for _, mode := range [...]queue.Mode{queue.EX, queue.PR} {
			if err := h.Convert(nil, &l, lockd.Request{Mode: mode}); err != nil {
				b.Fatal(err)
			}
		}
	}
}

// BenchmarkCommit commits a 64-byte value through the in-memory log.
func BenchmarkCommit(b *testing.B) {
	h, inos := startBench(b, 1)
	value := make([]byte, 64)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := h.Commit(nil, nil, &statepb.Commit{Ino: inos[0], Posix: true, Change: &statepb.Commit_Whole{Whole: value}}); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkCheck measures the check that precedes each read and write of a descriptor.
func BenchmarkCheck(b *testing.B) {
	h, inos := startBench(b, 1)
	var l lockd.Lock
	if err := h.Lock(nil, &l, lockd.Request{Ino: inos[0], Mode: queue.EX}); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := h.CheckLock(&l); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkMemory reports the heap used per held lock, including its resource.
func BenchmarkMemory(b *testing.B) {
	const n = 20_000
	for b.Loop() {
		b.StopTimer()
		h, inos := startBench(b, n)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		b.StartTimer()
		locks := make([]*lockd.Lock, n)
		for i, ino := range inos {
			locks[i] = new(lockd.Lock)
			if err := h.Lock(nil, locks[i], lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
				b.Fatal(err)
			}
		}
		b.StopTimer()
		runtime.GC()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/n, "B/lock")
		runtime.KeepAlive(locks)
		for _, l := range locks {
			h.Release(l)
		}
		b.StartTimer()
	}
}

// BenchmarkWaiters grants a lock to the first of many local waiters, and adds a new waiter to the
// queue. With 10,000 waiters, each waits long enough to be reported to the cluster, which adds to
// the cost.
func BenchmarkWaiters(b *testing.B) {
	for _, n := range []int{10, 1000, 10_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			h, inos := startBench(b, 1)
			locks := make([]lockd.Lock, n+1)
			ask := func(i int) {
				call := lockd.Call{PID: uint32(i + 1)}
				if err := h.LockAsync(&call, &locks[i%len(locks)], lockd.Request{Ino: inos[0], Mode: queue.EX}); err != nil {
					b.Fatal(err)
				}
			}
			for i := range locks {
				ask(i)
			}
			b.ReportAllocs()
			i := 0
			for b.Loop() {
				l := &locks[i%len(locks)]
				if l.Mode() != queue.EX {
					b.Fatal("the first waiter was not granted the lock")
				}
				h.Release(l)
				ask(i + len(locks))
				i++
			}
		})
	}
}
