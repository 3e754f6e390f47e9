// Command services benchmarks lockfs against other lock services, on one machine and in a single
// run. Start it with make bench-peers. It has six parts, of which the first is "loopback":
//
//	services ─► three lockfs daemons (real mounts), etcd, ZooKeeper, Redis, Consul if installed:
//	            on loopback, with fsync
//	      ─► the workloads of `lockfs bench` (cmd/bench/load), with each round run on every
//	         service in turn
//	      ─► results.json, table.md, ratios.svg
//
// The "packages" part compares the Go, Python, Node.js and Java packages with the bare alias, and
// with redis-py, kazoo, redlock, etcd3 and Curator. It writes packages.md.
//
// The "members" part compares ObserveAll with etcd's prefix watch: it measures the time from a
// registration until a follower on another host has it. It writes members.md.
//
// Two parts add latency, using proxies between the servers of lockfs, etcd and ZooKeeper:
//
//	trips    counts the round trips of the operations in package trips, with 3 and 5 voters
//	         ─► round-trips.md
//	network  runs W3, W6 and W8 with -network-delay added to each round trip and -sync-delay to
//	         each fsync; it also covers Redis with fsync, whose clients connect through a proxy
//	         ─► network/table.md
//
// The "network-packages" part repeats the new keys of "packages" with the delays of "network". One of
// Redlock's three servers is local to its client. It writes network/packages.md.
//
// This is a separate Go module, so that lockfs does not depend on the other services' libraries.
//
// File system clients are processes. Clients of the other services are goroutines, each with its
// own connection, which favors those services because it avoids context switches. Both kinds of
// client verify mutual exclusion in the same way (see package load). All servers run as child
// processes.
package main
