package raftadapter

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// A held entry saves a sync, but waits for a round trip. The sync must be longer by at least
	// minGain, to pay for lingerTime, which Go's timers may round up to a millisecond. This also
	// excludes fast disks, with which a commit spends most of its time on the CPU.
	minGain = 1500 * time.Microsecond
	// holdSyncs limits a hold, in syncs. A batch normally takes less than two, but up to four if the
	// followers are still working off earlier appends.
	holdSyncs = 4

	// slowSync is the shortest sync that HasSlowSyncs reports. With a faster disk, more entries cost
	// more CPU time than they save.
	slowSync = 3 * time.Millisecond

	// A measurement counts for one or two of these periods. Round trips are measured with heartbeats,
	// which are sent about twice a second.
	syncPeriod      = time.Second
	roundTripPeriod = 3 * time.Second
)

// batchPolicy decides whether the batcher should hold entries, from the recent durations of syncs
// and round trips. The zero value has no measurements, and so holds nothing.
type batchPolicy struct {
	mu         sync.Mutex
	sync       recentMinimum
	roundTrips map[raft.ServerID]recentMinimum
}

// noteSync records how long an append to this host's log took.
func (p *batchPolicy) noteSync(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sync.add(took, syncPeriod)
}

// noteRoundTrip records how long a follower took to respond to a message without entries.
func (p *batchPolicy) noteRoundTrip(to raft.ServerID, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	roundTrip, isKnown := p.roundTrips[to]
	if !isKnown {
		p.forgetSilentHosts()
	}
	roundTrip.add(took, roundTripPeriod)
	if p.roundTrips == nil {
		p.roundTrips = map[raft.ServerID]recentMinimum{}
	}
	p.roundTrips[to] = roundTrip
}

// forgetSilentHosts keeps former members from accumulating. The caller must hold p.mu.
func (p *batchPolicy) forgetSilentHosts() {
	for id, roundTrip := range p.roundTrips {
		if roundTrip.isOutdated(roundTripPeriod) {
			delete(p.roundTrips, id)
		}
	}
}

// holdLimit returns how long the leader may hold an entry while it waits for the previous batch. It
// returns 0 unless a sync takes clearly longer than a round trip to a majority of the voters.
func (p *batchPolicy) holdLimit(leader raft.ServerID, servers func() []raft.Server) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	syncTime := p.sync.get()
	if syncTime < minGain {
		return 0
	}

	voters, near := 0, 0
	for _, s := range servers() {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		roundTrip := p.roundTrips[s.ID]
		isNear := !roundTrip.isOutdated(roundTripPeriod) && roundTrip.get()+minGain <= syncTime
		if s.ID == leader || isNear {
			near++
		}
	}
	if near <= voters/2 {
		return 0
	}
	return holdSyncs * syncTime
}

// holdLimit applies the transport's batchPolicy to the current configuration.
func (t *Transport) holdLimit() time.Duration {
	return t.batching.holdLimit(raft.ServerID(t.book.Self), t.book.Configured)
}

// HasSlowSyncs reports whether all recent appends to this host's log took slowSync or longer.
func (t *Transport) HasSlowSyncs() bool {
	t.batching.mu.Lock()
	defer t.batching.mu.Unlock()
	return t.batching.sync.get() >= slowSync
}

// recentMinimum is the shortest duration that was measured in the current period and the one before
// it. The minimum leaves out the time that a measurement spent waiting for a busy CPU or follower.
type recentMinimum struct {
	current, previous time.Duration
	periodStart       time.Time
}

func (m *recentMinimum) add(d, period time.Duration) {
	switch {
	case m.isOutdated(period):
		*m = recentMinimum{current: d, previous: d, periodStart: time.Now()}
	case time.Since(m.periodStart) >= period:
		*m = recentMinimum{current: d, previous: m.current, periodStart: time.Now()}
	default:
		m.current = min(m.current, d)
	}
}

func (m *recentMinimum) get() time.Duration { return min(m.current, m.previous) }

// isOutdated reports whether nothing was measured for at least a whole period.
func (m *recentMinimum) isOutdated(period time.Duration) bool {
	return time.Since(m.periodStart) >= 2*period
}
