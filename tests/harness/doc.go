// Package harness runs lockfs daemons for tests on real mounts, and shells that use these mounts.
//
//	test process ──► daemon process: hosts and their mounts in a temporary directory
//	      │                 ▲
//	      └──► shells ──────┘ (through the kernel)
//
// The test process itself never touches a mount: a process that serves a mount, or that waits for
// the daemon, could hang for good. So the daemon is a process of its own, and shells do everything
// that needs the mount. Each wait has a time limit. When a limit is passed, the harness kills the
// daemon; that ends the FUSE connection and frees every process that hangs in it.
//
// There are two kinds of daemon:
//
//   - the lockfs program, which [Main] builds unless LOCKFS_TEST_BINARY names one;
//   - this test binary, started again by [StartHosts]. It serves one or several hosts over a log in
//     memory, which a test can disconnect.
//
// Where to start reading: [Start] starts one daemon, [Daemon.Shell] a shell, and [Pending] is a
// command that may wait. [StartCluster] starts several hosts, each with an address of its own on
// loopback or in a network namespace (see [Network]).
package harness
