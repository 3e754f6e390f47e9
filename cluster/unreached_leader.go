package cluster

import "time"

// The leader sends Raft messages over connections that it opens, while the other hosts send their
// entries and renewals over connections that they open. A leader behind a firewall that blocks
// incoming connections would therefore stay in office, yet serve none of its followers.

// unreachableTimeout is how long a leader stays in office while fewer than a majority of the voters
// are connected to it.
const unreachableTimeout = 4 * time.Second

// yieldIfUnreachable transfers leadership if too few voters connect to this host. It does so
// whenever the connected voters have been short of a majority for unreachableTimeout. It runs until
// this host stops being the leader.
func (k *leadershipManager) yieldIfUnreachable(l *leadership) {
	for reached := time.Now(); k.sleepWhileLeading(l, unreachableTimeout/4); {
		switch {
		case k.isLinkedToMajority():
			reached = time.Now()
		case time.Since(reached) >= unreachableTimeout:
			k.rateLog.Warn("unreached", "the other voters are not connecting to this host, so it is transferring the leadership; check its firewall",
				"address", k.roster.book.Own)
			k.transferLeadership()
			reached = time.Now()
		}
	}
}

func (k *leadershipManager) isLinkedToMajority() bool {
	voters, linked := k.roster.voters(), 0
	for _, id := range voters {
		if string(id) == k.id() || k.forwardStreams.has(string(id)) {
			linked++
		}
	}
	return linked > len(voters)/2
}
