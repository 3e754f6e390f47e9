// A cluster-wide lock per key, on a lockfs mount. index.d.ts documents the interface.
//
// The modules in lib, from the top down:
//
//   locks, slots    what applications create
//   lock            what they hold
//   sublocks        takes keys under the lock on their directory
//   options, modes  check their arguments
//   acquisition     takes locks under a timeout, and obstacles says what was in the way
//   refusals        explains a missing permission, a shutdown or a limit
//   conversion      changes a lock's mode under a timeout
//   wanted          tells a holder that it blocks a request
//   semaphore       queues for a slot, and slot-search finds one
//   watch           iterates over the states of a key, which follower reads
//   listing         the map of a directory's values or members
//   registration    checks and renews a member
//   status          says who holds a key
//   self-deadlock   ends a wait for a directory that the caller's own callback holds
//   tasks           tells sublocks and nested requests from independent ones
//   fake            a stand-in for everything below, with the rules in fake-queues
//   directory       requests a key's lock, and decides which errors are worth another attempt
//   preparation     creates the directory, and finds its mount
//   event-stream    hears of a key's changes
//   list-stream     reads a directory's changes into its listing
//   member          writes a member's requests
//   admission       sends one key's requests in order, and limits how many wait in the daemon
//   burst           repeats the requests of a burst that has met a limit
//   channel-lock    one request, and then its lock
//   channel         attaches directories, and channel-writer sends the requests in batches
//   feed            hears of answers, losses and the lease from the daemon
//   mount           decides which calls may wait for each other
//   loop            runs the calls that read a feed and write to a channel
//   threads         makes the file calls, which are in thread-source
"use strict";

const {
	BusyError,
	DeadlockError,
	DisconnectedError,
	LockError,
	LockTimeoutError,
	LostError,
	NotMountedError,
	UnsupportedError,
} = require("./lib/errors.js");
const { keyName } = require("./lib/keys.js");
const { FakeLocks, Locks } = require("./lib/locks.js");
const { FakeSlots, Slots } = require("./lib/slots.js");

module.exports = {
	Locks,
	FakeLocks,
	Slots,
	FakeSlots,
	keyName,
	LockError,
	BusyError,
	LockTimeoutError,
	LostError,
	NotMountedError,
	DisconnectedError,
	DeadlockError,
	UnsupportedError,
};
