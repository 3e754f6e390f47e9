// Passes the requests for one key on to the daemon, whose queue decides who is next.
//
// Opens on different threads could overtake each other, so each starts when the previous one has
// returned. A waiter in the daemon also costs a descriptor and counts toward max-waiters, so the tail
// of a large crowd stays here until there is room.
//
// A TTL protects other processes if this one hangs. They would have to wait out the TTL of each of its
// waiters in turn, so requests with a TTL are passed on one at a time.
//
// A request starts over if a release has just deleted its file. Later calls can then be granted
// first, so they give the lock back, and ask again in their turn.
"use strict";

const { hasSpareDescriptor } = require("./descriptor-limit.js");
const { codeOf } = require("./errors.js");
const { areCompatible } = require("./modes.js");
const { outagePause } = require("./waiting.js");

/** @import { Mode } from "../index.js" */
/** @import { Grant, RequestOptions } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @typedef {{hasTtl: boolean, start: (result: void) => void}} Unsent */

/**
 * @typedef {object} Sent
 * @property {Mode} mode
 * @property {boolean} hasTtl
 * @property {Cancellation} stop
 * @property {(result: void) => void} [onFirst]
 */

const maxWaitersPerKey = 256;
const shareOfSpareWaiters = 1 / 16; // The user's other processes need the rest.

/** The errors that can mean that there is no room for another waiter. */
const limitCodes = ["ENOLCK", "ENOMEM", "EMFILE", "ENFILE"];

let waiterCount = 0;

class Admission {
	/** @type {Set<Unsent>} the requests that have not been sent yet, oldest first */
	#backlog = new Set();
	/** @type {Set<Unsent>} those of them that have asked for deadlock detection */
	#detectingBacklog = new Set();
	/** @type {Set<Sent>} the requests that have been sent and have not ended, oldest first */
	#sent = new Set();
	#givingWayCount = 0;
	#isOpening = false;
	#waiterCount = 0;
	#onWaiterGone = () => {};
	#spareWaiters;
	#onIdle;

	/**
	 * @param {object} owner
	 * @param {() => number} owner.spareWaiters see Mount
	 * @param {() => void} owner.onIdle called when the last request has ended
	 */
	constructor({ spareWaiters, onIdle }) {
		this.#spareWaiters = spareWaiters;
		this.#onIdle = onIdle;
	}

	/**
	 * Makes a request in its turn. The next one starts when this one calls onQueued, or ends.
	 * @param {(onQueued: () => void) => Promise<Grant>} request
	 * @param {RequestOptions} options
	 * @param {Cancellation} stop
	 */
	async run(request, options, stop) {
		if (this.#isIdle) this.#isOpening = true;
		else await this.#awaitTurn(options, stop);
		const sent = { mode: options.mode, hasTtl: hasOwnTtl(options), stop };
		this.#sent.add(sent);
		let isQueued = false;
		const onQueued = () => {
			if (isQueued) return;
			isQueued = true;
			this.#isOpening = false;
			this.#countWaiter(1);
			this.#startNext();
		};
		try {
			for (;;) {
				const otherWaiters = this.#waiterCount - (isQueued ? 1 : 0);
				try {
					const grant = await request(onQueued);
					// A semaphore's files are never deleted, and giving way would cost the place in its queue.
					if (options.isForSlot || !this.#hasPassedEarlier(sent)) return grant;
					await this.#giveWay(sent, grant);
				} catch (error) {
					const isAlone = otherWaiters === 0 && this.#sent.size === 1;
					if (isAlone || !limitCodes.includes(codeOf(error))) throw error;
					if (isQueued) {
						await stop.pause(outagePause);
					} else if (this.#waiterCount === otherWaiters) {
						await this.#awaitRoom();
					}
				}
				stop.throwIfCanceled();
			}
		} finally {
			this.#sent.delete(sent);
			const [first] = this.#sent;
			first?.onFirst?.();
			if (isQueued) {
				this.#countWaiter(-1);
				this.#onWaiterGone();
			} else {
				this.#isOpening = false;
			}
			this.#startNext();
			if (this.#isIdle) this.#onIdle();
		}
	}

	get #isIdle() {
		return !this.#isOpening && this.#waiterCount === 0;
	}

	/** @param {Sent} granted */
	#hasPassedEarlier(granted) {
		for (const earlier of this.#sent) {
			if (earlier === granted) break;
			if (!areCompatible(earlier.mode, granted.mode) && !earlier.stop.isCanceled) return true;
		}
		return false;
	}

	/**
	 * Releases a grant that has come too soon, and waits until all earlier requests have ended.
	 * @param {Sent} sent
	 * @param {Grant} grant
	 */
	async #giveWay(sent, grant) {
		const isFirst = new Promise((/** @type {(result: void) => void} */ resume) => {
			sent.onFirst = resume;
			sent.stop.onCancel(() => resume());
		});
		this.#givingWayCount++;
		try {
			await grant.close();
			sent.stop.throwIfCanceled();
			await isFirst;
		} finally {
			this.#givingWayCount--;
		}
	}

	/**
	 * @param {RequestOptions} options
	 * @param {Cancellation} stop
	 */
	#awaitTurn(options, stop) {
		return new Promise((/** @type {(result: void) => void} */ start, reject) => {
			const unsent = { hasTtl: hasOwnTtl(options), start };
			this.#backlog.add(unsent);
			if (options.detectDeadlocks) this.#detectingBacklog.add(unsent);
			this.#startNext();
			stop.onCancel((reason) => {
				if (this.#leaveBacklog(unsent)) reject(reason);
			});
		});
	}

	/** @param {Unsent} unsent */
	#leaveBacklog(unsent) {
		this.#detectingBacklog.delete(unsent);
		return this.#backlog.delete(unsent);
	}

	#awaitRoom() {
		return new Promise((/** @type {(result: void) => void} */ resume) => {
			this.#onWaiterGone = resume;
		});
	}

	#startNext() {
		const isBelowLimits = this.#waiterCount < maxWaitersPerKey && hasSpareDescriptor(waiterCount);
		const hasRoom = this.#waiterCount === 0 || (isBelowLimits && this.#hasRoomForUser);
		if (this.#isOpening || this.#givingWayCount > 0 || !hasRoom) return;
		const [next] = this.#backlog;
		if (!next || (next.hasTtl && !this.#hasRoomForTtl)) return;
		this.#leaveBacklog(next);
		this.#isOpening = true;
		next.start();
	}

	get #hasRoomForUser() {
		if (this.#detectingBacklog.size > 0) return true; // See hasRoomForTtl.
		return waiterCount < this.#spareWaiters() * shareOfSpareWaiters;
	}

	get #hasRoomForTtl() {
		// The daemon can find a deadlock only among the requests that it has.
		if (this.#detectingBacklog.size > 0) return true;
		return ![...this.#sent].some((sent) => sent.hasTtl);
	}

	/** @param {1 | -1} change */
	#countWaiter(change) {
		this.#waiterCount += change;
		waiterCount += change;
	}
}

/**
 * The short TTL with which a semaphore starts each of its locks does not count.
 * @param {RequestOptions} options
 */
function hasOwnTtl({ ttl, isForSlot }) {
	return ttl < Infinity && !isForSlot;
}

module.exports = { Admission };
