// Passes the requests for one key on to the daemon, whose queue decides who is next.
//
// Opens on different threads could overtake each other, so each starts when the previous one has
// returned. A waiter in the daemon also costs a descriptor and counts toward max-waiters, so the tail
// of a large crowd stays here until there is room.
//
// A request starts over if a release has just deleted its file. Later calls can then be granted
// first, so they give the lock back, and ask again in their turn.
"use strict";

const { hasSpareDescriptor } = require("./descriptor-limit.js");
const { codeOf } = require("./errors.js");
const { areCompatible } = require("./modes.js");
const { outagePause } = require("./waiting.js");

/** @import { Mode } from "../index.js" */
/** @import { Grant } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @typedef {{mode: Mode, stop: Cancellation, onFirst?: (result: void) => void}} Sent */

const maxWaitersPerKey = 256;

/** The errors that can mean that there is no room for another waiter. */
const limitCodes = ["ENOLCK", "ENOMEM", "EMFILE", "ENFILE"];

let waiterCount = 0;

class Admission {
	/** @type {Set<(result: void) => void>} starts each request that has not been sent yet */
	#backlog = new Set();
	/** @type {Set<Sent>} the requests that have been sent and have not ended, oldest first */
	#sent = new Set();
	#givingWayCount = 0;
	#isOpening = false;
	#waiterCount = 0;
	#onWaiterGone = () => {};
	#onIdle;

	/** @param {() => void} onIdle called when the last request has ended */
	constructor(onIdle) {
		this.#onIdle = onIdle;
	}

	/**
	 * Makes a request in its turn. The next one starts when this one calls onQueued, or ends.
	 * @param {(onQueued: () => void) => Promise<Grant>} request
	 * @param {Mode} mode
	 * @param {Cancellation} stop
	 */
	async run(request, mode, stop) {
		if (this.#isIdle) this.#isOpening = true;
		else await this.#awaitTurn(stop);
		const sent = { mode, stop };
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
					if (!this.#hasPassedEarlier(sent)) return grant;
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

	/** @param {Cancellation} stop */
	#awaitTurn(stop) {
		return new Promise((/** @type {(result: void) => void} */ start, reject) => {
			this.#backlog.add(start);
			this.#startNext();
			stop.onCancel((reason) => {
				if (this.#backlog.delete(start)) reject(reason);
			});
		});
	}

	#awaitRoom() {
		return new Promise((/** @type {(result: void) => void} */ resume) => {
			this.#onWaiterGone = resume;
		});
	}

	#startNext() {
		const isBelowLimits = this.#waiterCount < maxWaitersPerKey && hasSpareDescriptor(waiterCount);
		const hasRoom = this.#waiterCount === 0 || isBelowLimits;
		if (this.#isOpening || this.#givingWayCount > 0 || !hasRoom) return;
		const [start] = this.#backlog;
		if (!start) return;
		this.#backlog.delete(start);
		this.#isOpening = true;
		start();
	}

	/** @param {1 | -1} change */
	#countWaiter(change) {
		this.#waiterCount += change;
		waiterCount += change;
	}
}

module.exports = { Admission };
