// Package gossip uses serf to discover the other hosts of a cluster and to detect those that have
// failed. A host's ID is its serf member name, and its other properties are serf tags. Gossip
// provides only hints: Raft decides which hosts are members and which one is the leader.
//
//	Join addresses ──► serf (UDP and TCP, one port) ──► Hosts, Changed
//
// [Listen] opens the port and returns a [Gossip], and [Gossip.Start] starts gossiping.
//
// The gossip of two clusters never merges, because a host ignores members of other clusters. A host
// that has not joined a cluster yet sees the members of all clusters.
//
// Without a key, gossip trusts any program that can reach the UDP port; Config.OwnUserOnly protects
// only TCP. Another user on the machine, or a container on its network, can therefore make a host
// appear to be failing, or invent hosts. This does not endanger the cluster, because connections
// between hosts authenticate their peers independently (package wire).
package gossip
