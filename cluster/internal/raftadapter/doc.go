// Package raftadapter corrects and extends hashicorp/raft without modifying the library. README.md
// lists each problem, its workaround and the test that covers it. The workarounds were reviewed
// against one version of raft, so a test fails when the version changes.
//
//	cluster ──► Raft ──► raft.Raft ──► logStore ──► storage
//	                       │    ▲
//	              messages ▼    │ requests, one at a time
//	                      Transport ◄── RelayedLog, from a relay
//	                       │    ▲
//	                   other hosts
//
// [Start] returns a [Raft], whose methods shadow the library methods that are unsafe to use
// directly. The [Transport] sees every message in both directions, and locates other hosts through
// the [AddressBook]. The [CommitHinter] tells followers about commits immediately. On a slow disk,
// [Raft.ApplyLog] holds entries back so that only one batch is in flight (batcher.go).
package raftadapter
