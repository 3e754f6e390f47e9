// Package invite is `lockfs invite` and `lockfs join`, which make a cluster with one command for
// each host.
//
//	invite: daemon ─► secret, address, reload (the first time) ─► invitation ─┐
//	join:   ┌─────────────────────────────────────────────────────────────────┘
//	        └─► checks ─► stop the service ─► store ─► start it ─► wait until it is ready
//
// Both commands store their settings in a file of their own beside the operator's configuration
// file, whose settings take precedence. They check all that they can before they change anything. A
// changeList takes each change back if a later step fails. A host that the cluster has admitted is
// never taken back, since it may have a vote by then.
//
//   - the line that travels: invitation.go
//   - the commands: invite.go, join.go, join_checks.go
//   - this host: address.go, host.go (settings and daemon), service.go (systemd), changes.go
package invite
