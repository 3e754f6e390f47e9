// Package cli tests the lockfs command on real mounts. It runs the testscript files in testdata and
// the console blocks of the README and the manual, and tests the status page and terminal handling.
//
// Tests normally access a mount only through child processes, and the daemon is a child too. On a
// timeout the daemon is killed, which unblocks any client that is stuck on its mounts.
package cli
