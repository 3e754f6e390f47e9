// Package cli implements the lockfs command line. root.go defines the root command and lists all
// subcommands. Each small command has a file named after it (`lockfs ls` is in ls.go, `lockfs cert`
// in cert.go). The larger commands have their own packages:
//
//	lockfs mount    cmd/internal/daemon
//	lockfs run      cmd/internal/run
//	lockfs invite   cmd/internal/invite, with lockfs join
//	lockfs watch    cmd/internal/discovery, with lockfs register
//	lockfs bench    cmd/internal/bench
//	lockfs top      cmd/internal/top
//	mount.lockfs    cmd/internal/fstab
//
// A command reaches the daemon of its host in one of three ways:
//
//   - Lock and value commands use the mount: its files, the ioctls in fs/ioc, and .lockfs (package
//     control). Any user can therefore run them.
//   - reload, ready, watchdog, invite and join use the socket in the daemon's data directory
//     (package socket). So do status, hosts, leave, upgrade and snapshot save if the daemon has no
//     mount, or if the command line names the directory (find_daemon.go).
//   - init and watchdog also write files into the data directory. snapshot restore creates a new
//     data directory, and snapshot save can read one that no daemon is using (package storage).
//
// cert, keygen, help, man and version need no daemon. arguments.go has shared helpers, suggest.go
// suggests corrections for typos, and completion.go queries the daemon for shell completions.
//
// Each command's help text describes it, gives examples and lists its exit codes, in lines of at
// most 100 columns. `lockfs man DIR` generates man pages from the same texts. `lockfs help TOPIC`
// prints a page from package manual, and help.go maps each command to its related pages.
//
// The package makes no compatibility promise. It is outside internal only because tests import it.
package cli
