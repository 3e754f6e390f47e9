// Package daemon is `lockfs mount`: it reads the settings, starts the host's part of the cluster,
// its lock manager and one file system for each mount point, and stops them in the opposite order.
//
//	settings.Options ─► cluster.Open ─► lockd.Host ─► fs.Mount … ─► "ready", sd_notify
//	SIGTERM, SIGINT ─► refuse new requests, drain, unmount, end the session, close the log
//
// # Where things are
//
// The life of the daemon:
//
//	command.go               the command and its help
//	daemon.go                serve, which runs a daemon from its start to its end
//	start.go                 the start of all parts
//	cluster_node.go          this host's part of the cluster, and the wait for its admission
//	cluster_limits.go        the limits that this host sets for the cluster
//	join_check.go            whether a host could join, for `lockfs join`
//	start_obstacle.go        what a daemon waits for before it can mount
//	missing_address.go       an address that the machine does not have yet, or any more
//	awaited_start.go         the output for a parent process that waits for the start
//	earlier_mounts.go        whether the session of the run before can end at once
//	inherited_files.go       descriptors that the daemon must not keep
//	warnings.go              warnings of unprotected mount points and of a full tree
//	mount_propagation.go     whether programs outside a container see its mounts
//	fence.go                 fenced locks, and `lockfs watchdog`
//	witness.go               a daemon without mounts
//	systemd.go               messages to the service manager
//	leave.go                 leaving the cluster, and removing another host
//	stop.go                  the drain, and the stop of all parts
//
// What others read of the daemon, and ask of it:
//
//	status.go                .lockfs/status and .lockfs/hosts
//	host_list_cache.go       the cache for .lockfs/hosts
//	control_commands.go      the commands of .lockfs/control that concern the cluster
//	http.go                  the port of --http, and the sources of the metrics
//	health.go                /healthz and /readyz
//	status_page.go           the contents of the status page
//	lease_watch.go           the leases of other hosts, for that page
//	socket.go                the socket in the data directory
//	socket_status.go         the status, by that socket
//	socket_membership.go     the answers to `lockfs invite` and `lockfs join`
//	socket_snapshot.go       an operator's snapshot, by that socket
//	ready_command.go         `lockfs ready`
//
// The reload, by which a new run replaces the old one without the loss of a lock. In the names of
// files, reload is the command, handover the side of the old run, and take_over that of the new
// one:
//
//	reload.go                `lockfs reload`, which starts the new run
//	own_program.go           the path of the program to start
//	systemd_launcher.go      how the new run becomes a child of systemd
//	handover.go              the old run's side; most of it is in package takeover
//	take_over.go             the new run's side
//	take_over_if_running.go  the take-over from one container to the next
//	idle_process.go          the old container's process, after it has handed over
//	standbys.go              how the mounts go back to such a process
package daemon
