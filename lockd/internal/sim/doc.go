// Package sim is a deterministic simulation of a whole cluster. Each simulated host has its own
// lock table (lockd/internal/table), lease (lockd/internal/lease), session tracker (lockd/expiry)
// and copy of the replicated state (lockd/state), and all share one simulated log. The package
// contains only tests.
//
//	processes ── request, convert, write, release ──► table ── commands ──► network ──► leader
//	    ▲                                               ▲      lost, late,                │
//	    │                                               │      repeated,            expiry, raft
//	    └──────────── grants, losses ───────────────────┴───── reordered ◄────── log ◄────┘
//
// A single seed determines every event of a run: the requests, the network delays, the clocks and
// the faults (faults_test.go). Hosts crash, are partitioned, are stopped as if by SIGSTOP, are
// suspended, or can send but apply nothing. Leaders are deposed, and may be stopped in the middle
// of a proposal and resume under the next leader. Entries outlive their leader, and hosts apply
// several entries at once or a snapshot instead. Hosts are upgraded, and the leader raises the
// format level (versions_test.go). Hosts follow relays, which suffer the same faults and may be
// slow (relay_test.go). Any failure can be reproduced from its seed:
//
//	LOCKFS_SIM_SEED=42 go test ./lockd/internal/sim -run TestSim -v    one seed, with a line for each event
//	LOCKFS_SIM_SEEDS=10000 go test ./lockd/internal/sim -timeout 0     many seeds (make sim-long);
//	                                                          LOCKFS_SIM_FROM is the first
//
// After each event, the simulation checks what the event may have changed:
//
//   - No two incompatible locks are granted to descriptors on any hosts, including the intents on
//     ancestors.
//   - No lease outlives its session, by the host's own clock, even if the host is stopped.
//   - No lease could outlive its session under any leader whose clock is within 1% of real time.
//   - A lease counts from a moment before the commit of its renewal, whatever happens to batches
//     and receipts.
//   - A host that applies no renewal loses its lease, whatever the leader receives from it.
//   - No writer of a fenced holder is alive when the next holder gets the lock, whether after a
//     partition, crash, stop, revocation or the holder's death. The guard knows the holder of every
//     fenced lock, no matter how fences are set and files are moved.
//   - A keyed lock never expires before its holder's deadline, unless it is revoked by force, and
//     keeps its token when it is reclaimed. A hold never expires early.
//   - A holder that blocks a request has had a blocking notice since its last grant.
//   - No request overtakes an earlier one that its host has listed, unless an exception applies.
//     Some seeds have a second run without faults or exceptions, in which no lock may stay unused
//     while requests wait for it (order_test.go).
//   - The fencing tokens of a resource increase.
//   - A lock holder sees the newest value, even after an abandoned commit. At the end, each
//     acknowledged commit appears in the value exactly once.
//   - Each entry has the same changes on all hosts, and all states at one index are equal, with or
//     without snapshots in between.
//   - No host applies an entry or snapshot of a format level that its version does not support.
//   - The invariants of the tables and of the state hold, and each table agrees with the state on
//     its host locks.
//   - Each host's per-user accounting is correct, even after a snapshot. No user exceeds the file
//     limit.
//   - The victim of a deadlock is the youngest wait of a cycle that existed when it was suspected
//     and had no victim before.
//
// Processes are single-threaded. Hosts report locks and waits periodically, with a delay. At the
// end of a run, all faults are healed and every process that is not waiting releases its locks.
// Every deadlock must then be detected, and no process may be left waiting.
//
// The simulated log has no elections or network addresses. TestHostsSwapAddresses in package
// cluster covers those with the real raft library.
//
// Start reading in sim_test.go (the run), then host_test.go, process_test.go, raft_test.go and
// check_test.go.
package sim
