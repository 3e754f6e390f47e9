// Package cli is the command line of lockfs. root.go has the root command, which lists all others.
// Each small command is in the file of its name (`lockfs ls` in ls.go, `lockfs cert` in cert.go).
// The larger commands are packages:
//
//	lockfs mount    cmd/internal/daemon
//	lockfs run      cmd/internal/run
//	lockfs invite   cmd/internal/invite, with lockfs join
//	lockfs bench    cmd/internal/bench
//	lockfs top      cmd/internal/top
//	mount.lockfs    cmd/internal/fstab
//
// All commands but mount, invite, join, init and snapshot restore use a running daemon, through its
// mount alone (package control). arguments.go has the functions that the commands share.
//
// The help text of a command says what it does, gives examples and lists the exit codes.
// `lockfs man DIR` makes manual pages from the same texts.
package cli
