// Package raftadapter corrects and extends hashicorp/raft from outside.
package raftadapter
