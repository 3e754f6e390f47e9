// This file reads descriptors although some may be on a hung file system. AT_STATX_DONT_SYNC spares
// FUSE the question, but NFS and 9P still revalidate the file when its link in /proc is followed.

package process

import (
	"math"
	"slices"
	"sync"
	"time"
)

// ReadReferencesWithin is like ReadReferences for each of the given processes. It leaves out a
// descriptor whose file system does not answer within the limit, but finds all others of its process.
func ReadReferencesWithin(pids []uint32, limit time.Duration) []map[File][]Reference {
	return readReferencesWithin(pids, limit, identify)
}

// hungDescriptors has the References that a thread is still waiting for. Without it, each search would
// wait for them again, and leave more threads behind.
var hungDescriptors sync.Map

func readReferencesWithin(pids []uint32, limit time.Duration, identifyOne func(dirfd int, fd uint32) File) []map[File][]Reference {
	read := func(pid uint32) map[File][]Reference {
		identifyAll := func(dirfd int, fds []uint32) []File {
			batch := callBatch[uint32, File]{
				call: func(fd uint32) File {
					if _, isHung := hungDescriptors.Load(Reference{pid, fd}); isHung {
						return File{}
					}
					return identifyOne(dirfd, fd)
				},
				onAbandon: func(fd uint32) { hungDescriptors.Store(Reference{pid, fd}, true) },
				onReturn:  func(fd uint32) { hungDescriptors.Delete(Reference{pid, fd}) },
			}
			return batch.run(fds, limit)
		}
		return toReferences(pid, readDescriptorsWith(pid, identifyAll))
	}
	batch := callBatch[uint32, map[File][]Reference]{call: read}
	return batch.run(pids, math.MaxInt64) // each call has its own limit
}

const (
	// stallInterval is how long a callBatch makes no progress before it starts more calls.
	stallInterval = 10 * time.Millisecond
	// maxStalledCalls limits the threads that a callBatch can leave behind.
	maxStalledCalls = 512
)

// A callBatch makes calls one after another. While they stall, it makes the later ones concurrently.
type callBatch[In, Out any] struct {
	call func(In) Out
	// onAbandon is called for each call that run gives up on, and onReturn if that call returns after all.
	onAbandon, onReturn func(In)

	mu          sync.Mutex
	started     int
	running     map[int]bool
	results     []Out
	isAbandoned bool
}

// run returns the result for each input. Once no call has started for the given time, it gives up on
// the rest, whose results are zero.
func (b *callBatch[In, Out]) run(inputs []In, limit time.Duration) []Out {
	b.results = make([]Out, len(inputs))
	b.running = map[int]bool{}
	exits := make(chan struct{}, maxStalledCalls)
	ticker := time.NewTicker(stallInterval)
	defer ticker.Stop()

	workers := 0
	addWorkers := func(count int) {
		for range min(count, maxStalledCalls-workers) {
			workers++
			go func() {
				b.work(inputs)
				exits <- struct{}{}
			}()
		}
	}
	addWorkers(1)

	// Counting ticks leaves out the time in which this whole process has had no CPU.
	var stalledFor time.Duration
	for lastStarted := -1; workers > 0 && stalledFor < limit; {
		select {
		case <-exits:
			workers--
		case <-ticker.C:
			started := b.startedCount()
			if started != lastStarted {
				lastStarted = started
				stalledFor = 0
				continue
			}
			stalledFor += stallInterval
			addWorkers(min(4*workers, len(inputs)-started))
		}
	}
	return b.abandon(inputs)
}

func (b *callBatch[In, Out]) startedCount() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.started
}

func (b *callBatch[In, Out]) work(inputs []In) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.started < len(inputs) && !b.isAbandoned {
		i := b.started
		b.started++
		b.running[i] = true
		b.mu.Unlock()
		result := b.call(inputs[i])
		b.mu.Lock()
		b.results[i] = result
		delete(b.running, i)
		if b.isAbandoned {
			b.onReturn(inputs[i])
		}
	}
}

func (b *callBatch[In, Out]) abandon(inputs []In) []Out {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isAbandoned = true
	for i := range b.running {
		b.onAbandon(inputs[i])
	}
	return slices.Clone(b.results)
}
