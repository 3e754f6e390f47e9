// Passes the requests for one key on to the daemon, whose queue decides who is next.
//
// A request may first have to open the channel, so each starts once the previous one has been sent. A
// waiter in the daemon counts toward max-waiters, so the tail of a large crowd stays here until there
// is room.
//
// A TTL protects other processes if this one hangs. They would have to wait out the TTL of each of its
// waiters in turn, so requests with a TTL are passed on one at a time.
//
// A request starts over if a release has just deleted its file. Later calls can then be granted
// first, so they give the lock back, and ask again in their turn.
"use strict";

const { limitCodes } = require("./burst.js");
const { codeOf } = require("./errors.js");
const { areCompatible } = require("./modes.js");

/** @import { Mode } from "../index.js" */
/** @import { Preparation } from "./preparation.js" */
/** @import { Grant, RequestOptions } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @typedef {{hasTtl: boolean, detectsDeadlocks: boolean, start: (result: void) => void}} Unsent */

/**
 * @typedef {object} Sent
 * @property {Mode} mode
 * @property {boolean} hasTtl
 * @property {Cancellation} stop
 * @property {(result: void) => void} [onFirst]
 */

const maxWaitersPerKey = 256;
const maxWaiters = 512; // of all keys, although each key may always have one
const shareOfSpareWaiters = 1 / 16; // The user's other processes need the rest.

/** @type {Map<string, Admission>} shared, so that all objects for one path keep one order */
const admissions = new Map();
let waiterCount = 0;

class Admission {
	/** @type {Set<Unsent> | undefined} the requests that have not been sent yet, oldest first */
	#backlog;
	/** How many of them have asked for deadlock detection. */
	#detectingCount = 0;
	/** @type {Sent[]} the requests that have been sent and have not ended, oldest first */
	#sent = [];
	#givingWayCount = 0;
	#isOpening = false;
	#waiterCount = 0;
	#id;
	#preparation;

	/**
	 * @param {string} id the requests with the same ID keep their order
	 * @param {Preparation} preparation of the key's directory
	 */
	static of(id, preparation) {
		return admissions.get(id) ?? new Admission(id, preparation);
	}

	/**
	 * @param {string} id
	 * @param {Preparation} preparation
	 */
	constructor(id, preparation) {
		this.#id = id;
		this.#preparation = preparation;
		admissions.set(id, this);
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
		this.#sent.push(sent);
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
				const wasFirst = this.#sent[0] === sent;
				try {
					const grant = await request(onQueued);
					// A semaphore's files are never deleted, and giving way would cost the place in its queue.
					if (options.isForSlot || !this.#hasPassedEarlier(sent)) return grant;
					await this.#giveWay(sent, grant);
				} catch (error) {
					if (wasFirst || !limitCodes.includes(codeOf(error))) throw error;
					await this.#giveWay(sent); // The earlier requests may have taken the last room.
				}
				stop.throwIfCanceled();
			}
		} finally {
			this.#sent.splice(this.#sent.indexOf(sent), 1);
			this.#sent[0]?.onFirst?.();
			if (isQueued) this.#countWaiter(-1);
			else this.#isOpening = false;
			this.#startNext();
			if (this.#isIdle) admissions.delete(this.#id);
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
	 * Waits until all earlier requests have ended.
	 * @param {Sent} sent
	 * @param {Grant} [grant] one that has come too soon, and is released first
	 */
	async #giveWay(sent, grant) {
		const isFirst = new Promise((/** @type {(result: void) => void} */ resume) => {
			if (this.#sent[0] === sent) resume();
			sent.onFirst = resume;
			sent.stop.onCancel(() => resume());
		});
		this.#givingWayCount++;
		try {
			await grant?.close();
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
			const unsent = {
				hasTtl: hasOwnTtl(options),
				detectsDeadlocks: options.detectDeadlocks,
				start,
			};
			this.#backlog ??= new Set();
			this.#backlog.add(unsent);
			if (unsent.detectsDeadlocks) this.#detectingCount++;
			this.#startNext();
			stop.onCancel((reason) => {
				if (this.#leaveBacklog(unsent)) reject(reason);
			});
		});
	}

	/** @param {Unsent} unsent */
	#leaveBacklog(unsent) {
		if (!this.#backlog?.delete(unsent)) return false;
		if (unsent.detectsDeadlocks) this.#detectingCount--;
		return true;
	}

	#startNext() {
		if (!this.#backlog) return;
		const isBelowLimits = this.#waiterCount < maxWaitersPerKey && waiterCount < maxWaiters;
		const hasRoom = this.#waiterCount === 0 || (isBelowLimits && this.#hasRoomForUser);
		if (this.#isOpening || this.#givingWayCount > 0 || !hasRoom) return;
		const [next] = this.#backlog;
		if (!next || (next.hasTtl && !this.#hasRoomForTtl)) return;
		this.#leaveBacklog(next);
		this.#isOpening = true;
		next.start();
	}

	get #hasRoomForUser() {
		if (this.#detectingCount > 0) return true; // See hasRoomForTtl.
		const spareWaiters = this.#preparation.mount?.spareWaiters ?? Infinity;
		return waiterCount < spareWaiters * shareOfSpareWaiters;
	}

	get #hasRoomForTtl() {
		// The daemon can find a deadlock only among the requests that it has.
		if (this.#detectingCount > 0) return true;
		return !this.#sent.some((sent) => sent.hasTtl);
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
