// Package clusterpb contains the gRPC service of a daemon, by which the daemons of a cluster call
// each other, and its messages. It is generated from cluster.proto, which describes them. The
// messages of raft are not part of it.
package clusterpb

//go:generate protoc --go_out=. --go_opt=paths=source_relative --go-grpc_out=. --go-grpc_opt=paths=source_relative cluster.proto
