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
// After the TLS handshake every connection begins with a preface. In it the dialer names its
// cluster, its host, the purpose of the connection and the version of the protocol. The acceptor
// answers whether it accepts the connection, and if not, why. Both sides log a refusal, at most
// once a minute for each host and reason.
//
// So two clusters never exchange data, whatever addresses their hosts were given, nor does a host
// that was removed from its cluster. A host that is not in a cluster yet can only make and accept
// RPC connections.
//
// # What it protects from
//
// Until the preface is accepted, a connection costs a bounded amount of memory for a bounded time.
// The number of such connections is bounded too, in all and from one address. After the preface,
// the other side is a host that knows the ID of the cluster and, with TLS, has a certificate of the
// cluster's CA. With Config.OwnUserOnly it is a process of this user or of root. With neither, any
// program that reaches the port is trusted.
package wire
