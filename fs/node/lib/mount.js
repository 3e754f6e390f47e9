// The lanes of one mount. Calls that can block for different reasons get different lanes, and no lane
// serves two mounts, so that a frozen daemon delays only its own locks.
"use strict";

const { Inquiries } = require("./obstacles.js");
const { areDescriptorsPerThread, Lane, pools } = require("./threads.js");

/** @import { LeaseReport } from "./types.js" */

/** @type {Map<number, Mount>} by device number; the kernel reuses those, so there are few */
const mounts = new Map();

class Mount {
	/** Whether the daemon had version 0.10 or later at its last answer. A reload can change that. */
	isCurrent = false;
	/** Whether a second descriptor can write under a lock that it names, as from version 0.11 on. */
	canLend = false;
	/** Whether each look-up of a name waits for the cluster. */
	isLinearizable = false;
	/** How many more requests max-user-waiters allowed this user at the last report. */
	spareWaiters = Infinity;
	/** @type {LeaseReport | undefined} */
	lastLease;
	inquiries = new Inquiries();

	/** Checks and closes need only the local daemon. */
	local = new Lane(pools.local, { maxThreads: 1, jobsPerThread: Infinity, batchSize: 32 });
	/** These calls can wait for the cluster, but never for a holder. */
	cluster = new Lane(pools.requests, { maxThreads: 8, jobsPerThread: 16 });
	commits = new Lane(pools.requests, { maxThreads: 4, jobsPerThread: 4 });
	/** These calls can wait for a holder's host, which may be silent. */
	remote = new Lane(pools.requests, { maxThreads: 8, jobsPerThread: 1 });
	/** These two have one thread each, because their calls must stay in order. */
	conversions = new Lane(pools.requests, { maxThreads: 1, jobsPerThread: Infinity, batchSize: 32 });
	events = new Lane(pools.requests, { maxThreads: 1, jobsPerThread: Infinity, batchSize: 32 });
	/** What was in the way of requests that have timed out. */
	explanations = new Lane(pools.requests);
	#background = new Lane(pools.requests, { maxThreads: 1, jobsPerThread: 256, batchSize: 32 });

	/** @param {number} device */
	static of(device) {
		const mount = mounts.get(device) ?? new Mount();
		mounts.set(device, mount);
		return mount;
	}

	/**
	 * The lane for requests with a feed. One thread is enough, unless each open waits for the cluster,
	 * or that thread would also have to commit all values. It can still stall, as behind another
	 * program's mkdir in a partition.
	 */
	get requests() {
		const isOneEnough = this.isCurrent && !this.isLinearizable && !areDescriptorsPerThread;
		return isOneEnough && !this.#background.isStalled ? this.#background : this.cluster;
	}
}

module.exports = { Mount };
