// Package sim is a simulation of a whole cluster. It has several hosts, and each has its own lock
// table (lockd/internal/table), its own tracker of sessions (lockd/expiry) and its own copy of the
// replicated state (lockd/state), over one simulated log. The package contains only tests.
//
//	processes ── request, convert, write, release ──► table ── commands ──► network ──► leader
//	    ▲                                               ▲      lost, late,                │
//	    │                                               │      repeated,            expiry, raft
//	    └──────────── grants, losses ───────────────────┴───── reordered ◄────── log ◄────┘
//
// All events of a run follow from one seed: the requests, the delays of the network, the clocks and
// the faults (faults_test.go). Hosts crash, lose their network, are stopped as by SIGSTOP, sleep,
// or apply nothing although they can send. Leaders are deposed, and may be stopped while they
// propose and continue under the next leader. Entries survive their leader, hosts apply several
// entries together, or a snapshot in place of entries. Hosts get a newer program, and the leader
// raises the format level (versions_test.go). Hosts follow relays, which have all these faults and
// may be slow (relay_test.go). So the seed of a failure repeats it:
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
//   - A lease counts from a moment before the commit of its renewal, whatever happens to batches
//     and receipts.
//   - A host that applies no renewal loses its lease, whatever the leader receives from it.
//   - No writer of a fenced holder lives when the next holder gets the lock, after a cut, crash,
//     stop, revocation or the holder's death. The guard knows the holder of every fenced lock,
//     however fences are set and files are moved.
//   - A keyed lock never ends before the deadline of its holder, except by force, and keeps its
//     token when it is reclaimed. A hold never expires early.
//   - A holder that blocks a request has had a blocking notice since its last grant.
//   - The tokens of a resource grow.
//   - A lock shows the newest value, also after an abandoned commit. At the end each acknowledged
//     commit is in the value once.
//   - Each entry has the same changes on all hosts, and all states at one index are equal, with or
//     without snapshots in between.
//   - No host applies an entry or snapshot of a format level that its program does not read.
//   - The invariants of the tables and of the state hold, and each table agrees with the state on
//     its host locks.
//   - Each host charges every user with what the user has, also after a snapshot. No user exceeds
//     its limit of files.
//   - The victim of a deadlock is the youngest wait of a cycle that existed when it was suspected
//     and had no victim before.
//
// Processes have one thread. Hosts report locks and waits from time to time, and late. At the end,
// all faults end and each process that does not wait releases its locks. Then every deadlock must
// be found, and no process may still wait.
//
// The simulated log has no votes and no addresses. TestHostsSwapAddresses in package cluster tests
// hosts with the real raft.
//
// Start reading in sim_test.go (the run), then host_test.go, process_test.go, raft_test.go and
// check_test.go.
package sim
