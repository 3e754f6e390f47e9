// Package discovery implements `lockfs register` and `lockfs watch`, which give members and settings
// to programs that cannot be changed. Both are built on fs/client, and continue through any outage.
//
// `lockfs register` consists of two processes:
//
//	register     the process that the user started; runs the command and the check, and forwards
//	  │ ▲        signals
//	  ▼ │        orders and reports, through two pipes
//	holder       this program, re-executed; keeps the member registered
//
// Each command and check runs below a reaper; see supervise.Child.
//
// Only the holder accesses the mount. A process that has a descriptor on the mount of a frozen daemon
// can neither start a child nor exit, so a single process could not keep lockfs from delaying its
// command.
//
// Where to find what:
//
//   - register: the command line in register_command.go, the main loop in register.go, and --check
//     in register_check.go
//   - the holder: its process in holder.go, its member in holder_member.go, and register's end of
//     the pipes in holder_link.go
//   - watch: the command line in watch_command.go, reading in watch_source.go, the output formats in
//     watch_format.go, printing and running the command in watch_delivery.go, and the main loop in
//     watch.go
//   - for both: program.go starts the user's command, mount.go describes a missing mount, and
//     channels.go has small helpers
package discovery
