// Package clusterpb contains the gRPC service through which the daemons of a cluster call each
// other. It is generated from cluster.proto, which documents the messages. Raft's own messages are
// not part of it.
package clusterpb

//go:generate protoc --go_out=. --go_opt=paths=source_relative --go-grpc_out=. --go-grpc_opt=paths=source_relative cluster.proto
