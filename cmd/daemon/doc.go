// Package daemon is `lockfs mount`: it reads the settings, starts the host's part of the cluster, its lock manager
// and one file system for each mount point, and stops them in the opposite order.
//
//	flag > LOCKFS_… > --config file > default ─► Options
//	cluster.Open ─► lockd.Host ─► fs.Mount … ─► "ready", sd_notify
//	SIGTERM, SIGINT ─► refuse new requests, drain, unmount, end the session, close the log
//
// Where to find what:
//
//   - the command and its help: command.go
//   - settings: options.go, network_options.go, mount_points.go, data_dir.go; from the environment and the file: settings.go
//   - the life of the daemon: daemon.go (serve), start.go, membership.go, obstacle.go, stop.go, leave.go
//   - what others read of it: status.go (.lockfs/status and hosts), http.go, health.go, status_page.go
//   - fenced locks and `lockfs watchdog`: fence.go, fence_options.go
//   - systemd: systemd.go, launcher.go
//   - from one run to the next: reload.go, hand_over.go, take_over.go, ports.go
//   - from one container to the next: if_running.go, idle.go, standbys.go, ready.go
//   - what `lockfs invite` and `join` need: setup.go, socket_membership.go; keys and certificates: secrets.go
//   - commands of `lockfs leave`: control.go
//   - the socket in the data directory, by which commands and the next run reach the daemon: socket.go
package daemon
