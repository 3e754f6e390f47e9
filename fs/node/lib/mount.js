// The lanes of one mount. Calls that can block for different reasons get different lanes, and no lane
// serves two mounts, so that a frozen daemon delays only its own locks.
"use strict";

const { Inquiries } = require("./obstacles.js");
const { Lane, pools } = require("./threads.js");

/** @type {Map<number, Mount>} by device number; the kernel reuses those, so there are few */
const mounts = new Map();

class Mount {
	/** How many more requests max-user-waiters allowed this user at the last report. */
	spareWaiters = Infinity;
	/** Whether the daemon was shutting down at the last report. */
	isDraining = false;
	inquiries = new Inquiries();

	/** These calls can wait for the cluster, but never for a holder. */
	cluster = new Lane(pools.requests, { maxThreads: 8, jobsPerThread: 16 });
	/** These calls can wait for a holder's host, which may be silent. */
	remote = new Lane(pools.requests, { maxThreads: 8, jobsPerThread: 1 });
	/** A member's renewal must not wait for other calls, or its TTL could run out. */
	members = new Lane(pools.requests, { maxThreads: 4, jobsPerThread: 16 });
	/** It has one thread, because its calls must stay in order. */
	events = new Lane(pools.requests, { maxThreads: 1, jobsPerThread: Infinity, batchSize: 32 });
	/** What was in the way of requests that have timed out. */
	explanations = new Lane(pools.requests);

	/** @param {number} device */
	static of(device) {
		const mount = mounts.get(device) ?? new Mount();
		mounts.set(device, mount);
		return mount;
	}
}

module.exports = { Mount };
