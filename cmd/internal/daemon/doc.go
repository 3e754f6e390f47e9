// Package daemon implements `lockfs mount`. It reads the settings, starts the host's cluster node,
// its lock manager and one file system for each mount point, and stops them in reverse order.
//
//	settings.Options ─► cluster.Open ─► lockd.Host ─► fs.Mount … ─► "ready", sd_notify
//	SIGTERM, SIGINT ─► refuse new requests, drain, unmount, close the session, close the log
//
// # Where things are
//
// Starting and stopping:
//
//	command.go               the command and its help
//	daemon.go                serve, which runs a daemon from startup to shutdown
//	start.go                 starting the components
//	cluster_node.go          opening the cluster node, and waiting to be admitted
//	cluster_limits.go        the cluster-wide limits that this host sets
//	join_check.go            checking whether a host could join, for `lockfs join`
//	start_blocker.go         explaining what a daemon is waiting for before it can mount
//	missing_address.go       configured addresses that the machine does not have
//	awaited_start.go         output for a parent process that waits for the daemon to start
//	previous_mounts.go       whether the previous daemon's session can be closed early
//	denied_keyed_locks.go    stopping keyed-lock holders if the cluster has lost their locks
//	inherited_files.go       inherited descriptors that the daemon must close
//	warnings.go              the warning about a full tree
//	mount_points.go          keeping programs from locking local files in a bare mount point
//	yama.go                  the warning about a kernel that hides processes' system calls
//	streams.go               the log and standard output, whose readers may hang
//	mount_propagation.go     whether programs outside a container see its mounts
//	oom_score.go             keeping the OOM killer away from a daemon in a container
//	fence.go                 fenced locks, and `lockfs watchdog`
//	witness.go               a daemon without mounts
//	systemd.go               notifications to the service manager
//	leave.go                 leaving the cluster, and removing another host
//	stop.go                  draining, and stopping the components
//
// Status and control:
//
//	status.go                .lockfs/status and .lockfs/hosts
//	host_list_cache.go       the cache for .lockfs/hosts
//	control_commands.go      the cluster commands of .lockfs/control
//	http.go                  the --http listeners, and the sources of the metrics
//	health.go                /healthz and /readyz
//	status_page.go           the contents of the status page
//	lease_watch.go           estimates of other hosts' leases, for that page
//	socket.go                the socket in the data directory
//	socket_status.go         status requests on that socket
//	socket_membership.go     requests from `lockfs init`, `invite` and `join`
//	socket_snapshot.go       snapshot requests on that socket
//	ready_command.go         `lockfs ready`
//
// Reloading, in which a new daemon process replaces the old one without losing locks. In file
// names, reload is the command, handover is the old daemon's side, and take_over is the new one's:
//
//	reload.go                `lockfs reload`, which starts the new daemon
//	restart.go               reloading a daemon that is still waiting for its cluster
//	own_program.go           the path of the program to start
//	systemd_launcher.go      making the new daemon a child of systemd
//	handover.go              the old daemon's side; most of it is in package takeover
//	take_over.go             the new daemon's side
//	take_over_if_running.go  reloading from one container to the next
//	idle_process.go          the old container's process, after it has handed over
//	idle_daemons.go          handing the mounts back to such a process
package daemon
