// Package statepb defines the commands of the replicated log and the records of its snapshots as
// protocol buffers. The commands are documented in the .proto files and implemented in package
// state.
//
// The Go API of this package has no compatibility promise.
package statepb

//go:generate protoc --go_out=. --go_opt=paths=source_relative state.proto session.proto member.proto persistent.proto report.proto watch.proto snapshot.proto
