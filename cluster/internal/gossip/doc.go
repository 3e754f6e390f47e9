// Package gossip discovers the other hosts of a cluster and detects those that do not answer. It
// uses serf. A host's ID is the name of its serf member; the tags of the member carry its other
// properties. Gossip only gives hints: raft decides which hosts are members and which one leads.
//
//	Join addresses ──► serf (UDP and TCP, one port) ──► Members, Changed
//
// [Listen] opens the port and returns a [Gossip]; [Gossip.Start] begins.
//
// The gossip of two clusters never merges: a host ignores members of another cluster. A host that
// is not in a cluster yet sees the members of all clusters.
//
// Without a key, any program that reaches the port by UDP is believed; Config.OwnUserOnly closes
// TCP to other users. So another user of the machine can make a host look suspect, or make up
// hosts. This is safe for the cluster, because the connections between hosts check the other side
// themselves (package wire).
package gossip
