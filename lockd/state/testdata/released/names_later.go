package main

import "github.com/lockfs/lockfs/lockd/state"

// readSnapshot is the function of the versions after 0.1 that reads a snapshot.
var readSnapshot = state.ReadSnapshot
