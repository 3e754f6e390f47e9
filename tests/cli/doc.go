// Package cli tests the lockfs command on real mounts: scripts of shell commands with their
// expected output (testscript, in testdata), and the console blocks of the README.
//
// The test process never touches a mount itself. The daemon and all clients are its children. A
// time limit kills the daemon, which ends clients that hang in its mounts.
package cli
