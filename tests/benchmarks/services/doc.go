// Command services compares lockfs with other lock services, on one machine and in one run: make
// bench-peers.
//
//	services ─► three lockfs daemons (real mounts), etcd, ZooKeeper, Redis, Consul if there is one:
//	            on loopback, with fsync
//	      ─► the workloads of `lockfs bench` (cmd/bench/load), round by round, each round
//	         on every service in turn
//	      ─► results.json, table.md, ratios.svg
//
// That is the part loopback. Two more parts put proxies that delay each byte between the servers of
// lockfs, etcd and ZooKeeper:
//
//	trips    the round trips of the operations of package trips, with 3 and 5 voters
//	         ─► round-trips.md
//	network  W3, W6, W8 and W9, with 1 ms more for each round trip and each fsync; also on
//	         Redis with fsync, whose clients are behind the proxy
//	         ─► network/table.md
//
// It is a module of its own, so that the libraries of the other services are no dependencies of
// lockfs.
//
// A client of a file system is a process. A client of another service is a goroutine with its own
// connection, which is an advantage for these services: they need no switches between processes.
// Both check in the same way that their locks exclude each other (see package load). All servers
// are child processes.
package main
