package cluster

import "time"

// A leader sends raft's messages over connections that it makes, and the other hosts send their
// entries and renewals over connections that they make. So a leader behind a firewall that lets
// nothing in would keep its followers, and serve none of them.

// unreachableTimeout is how long a leader goes on while the voters with a link to it are no majority.
const unreachableTimeout = 4 * time.Second

// yieldIfUnreachable makes another voter the leader whenever too few have had a link to this host for
// unreachedLimit. It returns when the leadership is over.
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
