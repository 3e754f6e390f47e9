// Package harness runs lockfs daemons with real mounts for tests, and shells that use the mounts.
//
//	test process ──► daemon process: hosts and their mounts in a temporary directory
//	      │                 ▲
//	      └──► shells ──────┘ (through the kernel)
//
// The test process never accesses a mount itself, because a process that serves a mount or waits
// for the daemon could hang forever. The daemon therefore runs in a separate process, and shells
// perform all file operations. Every wait has a timeout. When one expires, the harness kills the
// daemon, which closes the FUSE connection and unblocks every process that is waiting on it.
//
// There are two kinds of daemon:
//
//   - The real lockfs binary, which [Main] builds unless LOCKFS_TEST_BINARY is set.
//   - This test binary, re-executed by [StartHosts]. It serves one or more hosts that share an
//     in-memory log, from which a test can disconnect them.
//
// Start with [Start], which starts a single daemon, and [Daemon.Shell], which starts a shell. A
// [Pending] is a shell command that may be blocked. [StartCluster] starts several hosts, each with
// its own loopback address or its own network namespace (see [Network]).
package harness
