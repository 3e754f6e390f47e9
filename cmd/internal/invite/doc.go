// Package invite implements `lockfs invite` and `lockfs join`, which set up a cluster with one
// command per host.
//
//	invite: daemon ─► secret, address, reload (the first time) ─► invitation ─┐
//	join:   ┌─────────────────────────────────────────────────────────────────┘
//	        └─► checks ─► stop the service ─► store ─► start it ─► wait until it is ready
//
// Both commands store their settings in a separate file next to the operator's configuration file,
// whose settings take precedence. They check as much as possible before they change anything, and a
// changeList rolls the changes back if a later step fails. Once the cluster has admitted a host,
// its changes are never rolled back, because it may already be a voter.
//
//   - the line that travels: invitation.go
//   - the commands: invite.go, join.go, join_checks.go
//   - this host: address.go, host.go (settings and daemon), service.go (systemd), changes.go
package invite
