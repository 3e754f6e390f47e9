// Package raftadapter corrects and extends hashicorp/raft from outside. The library is used as it
// was released. README.md lists each thing that raft does, what is done about it, and the test that
// shows it. All of that was read in one version of raft, so a test fails when the version changes.
//
//	cluster ──► Raft ──► raft.Raft ──► logStore ──► storage
//	                       │    ▲
//	              messages ▼    │ requests, one at a time
//	                      Transport ◄── RelayedLog, from a relay
//	                       │    ▲
//	                   other hosts
//
// [Start] returns a [Raft], whose methods hide those of raft that must not be used as they are. The
// [Transport] sees every message in both directions, and finds the other hosts by the
// [AddressBook]. The [CommitHinter] tells followers of a commit at once.
package raftadapter
