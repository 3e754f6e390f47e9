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
// A command reaches the daemon of its host in one of three ways:
//
//   - The commands for locks and values use the mount: its files, the ioctls of fs/ioc, and .lockfs
//     (package control). So any user may call them.
//   - reload, ready, watchdog, invite and join use the socket in the daemon's data directory
//     (package socket). So do status, hosts, leave, upgrade and snapshot save if the daemon has no
//     mount, or if the command line names the directory (find_daemon.go).
//   - init leaves a request in the data directory, and watchdog a mark. snapshot restore writes a
//     new data directory, and snapshot save reads one that no daemon uses (package storage).
//
// cert, keygen, help, man and version need no daemon. arguments.go has the functions that the
// commands share. suggest.go answers typos, and completion.go asks the daemon for the shell.
//
// The help text of a command says what it does, gives examples and lists the exit codes, in lines
// of at most 100 columns. `lockfs man DIR` makes manual pages from the same texts. `lockfs help
// TOPIC` prints a page of package manual, and help.go says which pages the help of a command refers
// to.
//
// The package has no compatibility promise. It is outside of internal only because tests import it.
package cli
