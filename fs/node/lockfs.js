// A cluster-wide lock per key, on a lockfs mount. index.d.ts documents the interface.
//
// The modules in lib, from the top down:
//
//   locks, lock     what applications call: options, timeouts, leaders and sets of keys
//   tasks           tells nested requests from independent ones
//   fake            a stand-in for everything below
//   directory       requests a key's lock, and decides which errors are worth another attempt
//   admission       sends one key's requests in order, and limits how many wait in the daemon
//   lock-file       the descriptor of one request, and then of its lock
//   aliases         spells a request for each version of the daemon
//   feed            hears of grants, losses and the lease from the daemon
//   mount           decides which calls may wait for each other
//   threads         makes the file calls, which are in thread-source
"use strict";

const {
	BusyError,
	DisconnectedError,
	LockError,
	LockTimeoutError,
	LostError,
	NotMountedError,
} = require("./lib/errors.js");
const { keyName } = require("./lib/keys.js");
const { FakeLocks, Locks } = require("./lib/locks.js");

module.exports = {
	Locks,
	FakeLocks,
	keyName,
	LockError,
	BusyError,
	LockTimeoutError,
	LostError,
	NotMountedError,
	DisconnectedError,
};
