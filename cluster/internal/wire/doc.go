// Package wire provides the TCP port of a host, which raft and gRPC share, and the connections
// between the ports of two hosts.
//
//	raft's calls ─── raft.StreamLayer ◄── Raft ────┐
//	raft's entries ─ AppendLayer      ◄── Appends ─┼─ preface ◄─ TLS 1.3 (if on) ◄─ accept
//	gRPC ─────────── net.Listener     ◄── RPC ─────┘
//
// [New] opens a [Port]. [Port.Dial] and [Port.Connect] make connections, [Port.Listen] returns
// those that other hosts make.
//
// # Preface
//
// After the TLS handshake, every connection starts with a preface, in which the dialer states its
// cluster, its host ID, the connection's purpose and the protocol version. The acceptor replies
// whether it accepts the connection, and if not, why. Both sides log a refusal, at most once a
// minute for each host and reason.
//
// Two clusters therefore never exchange data, whatever addresses their hosts were given, and a
// removed host is locked out. A host that has not joined a cluster yet can only make and accept RPC
// connections.
//
// # Security
//
// Until its preface is accepted, a connection uses bounded memory for a bounded time. The number of
// such connections is limited too, both in total and per address. After the preface, the peer is a
// host that knows the cluster's ID or has no cluster yet. With TLS, it has a certificate from the
// cluster's CA. With Config.OwnUserOnly, it is a process of this user or of root, and with
// Config.Secret, it can read this host's data directory (local_secret.go). With none of these, any
// program that can reach the port is trusted.
package wire
