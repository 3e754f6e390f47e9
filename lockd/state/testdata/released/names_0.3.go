package main

import "github.com/lockfs/lockfs/lockd/state"

// readSnapshot is the function of version 0.3 that reads a snapshot.
var readSnapshot = state.ReadSnapshot
