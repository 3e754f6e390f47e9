// Requests more and more of a semaphore's slots, until one is granted. Asking for all at once would
// create their files, and recall the locks that other hosts have cached.
"use strict";

const { createHash } = require("node:crypto");
const { hostname } = require("node:os");
const { clearTimeout, setTimeout } = require("node:timers");

const { codeOf } = require("./errors.js");

/** @import { Grant } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

const groupInterval = 10; // ms; enough for a free slot to be granted

// A try-lock requests one slot at a time for this long. With several requests it could briefly hold
// several slots, and another try-lock would fail although there are enough.
const serialTryTime = 1000; // ms

/** @type {number | undefined} */
let hostHash;

class SlotSearch {
	#options;
	#remainingSlots;
	#pendingCount = 0;
	/** @type {NodeJS.Timeout | undefined} */
	#timer;
	/** @type {(grant: Grant & {slot: number}) => void} */
	#onGrant = () => {};

	/**
	 * @param {object} options
	 * @param {number} options.count
	 * @param {boolean} options.isTry
	 * @param {number[]} options.recentSlots free ones that this process has had, the most recent first
	 * @param {(slot: number) => boolean} options.isBusy whether a slot is known to be held
	 * @param {(slot: number) => Promise<Grant>} options.request
	 */
	constructor(options) {
		this.#options = options;
		this.#remainingSlots = slotsInOrder(options);
	}

	/**
	 * @param {Cancellation} stop withdraws the requests; the search cancels it when it ends
	 * @returns {Promise<Grant & {slot: number}>}
	 */
	run(stop) {
		return new Promise((resolve, reject) => {
			stop.throwIfCanceled();
			this.#onGrant = resolve;
			stop.onCancel((reason) => {
				clearTimeout(this.#timer);
				reject(reason);
			});
			this.#requestGroup(1, this.#options.isTry ? serialTryTime : groupInterval, stop);
		});
	}

	/**
	 * @param {number} size
	 * @param {number} delay in ms, until the next group
	 * @param {Cancellation} stop
	 */
	#requestGroup(size, delay, stop) {
		const { isTry, isBusy } = this.#options;
		for (let left = size; left > 0;) {
			const slot = this.#requestNext(stop);
			if (slot === undefined) return;
			if (isTry || !isBusy(slot)) left--;
		}
		this.#timer = setTimeout(() => this.#requestGroup(size * 2, groupInterval, stop), delay);
	}

	/**
	 * Returns the slot that it has requested, or undefined if none is left.
	 * @param {Cancellation} stop
	 */
	#requestNext(stop) {
		const { done, value: slot } = this.#remainingSlots.next();
		if (done) return undefined;
		void this.#request(slot, stop);
		return slot;
	}

	/**
	 * @param {number} slot
	 * @param {Cancellation} stop
	 */
	async #request(slot, stop) {
		this.#pendingCount++;
		try {
			const grant = await this.#options.request(slot);
			if (stop.isCanceled) {
				await grant.close();
				return;
			}
			this.#onGrant(Object.assign(grant, { slot }));
			stop.cancel(new Error("another slot was granted"));
		} catch (error) {
			this.#pendingCount--;
			const isBusy = codeOf(error) === "EAGAIN" && !stop.isCanceled;
			if (isBusy && this.#pendingCount === 0) this.#requestNext(stop);
			if (!isBusy || this.#pendingCount === 0) stop.cancel(error);
		}
	}
}

/**
 * Yields the slots first that this process had last, then those from one that depends on the host,
 * and the busy ones last. The host has probably cached the first ones' locks, and other processes
 * prefer slots of their own.
 * @param {{count: number, recentSlots: number[], isBusy: (slot: number) => boolean}} options
 */
function* slotsInOrder({ count, recentSlots, isBusy }) {
	const preferredSlots = new Set(recentSlots);
	yield* preferredSlots;

	hostHash ??= createHash("sha256").update(hostname()).digest().readUInt32BE();
	const busySlots = [];
	for (let index = 0; index < count; index++) {
		const slot = ((hostHash + index) % count) + 1;
		if (isBusy(slot)) busySlots.push(slot);
		else if (!preferredSlots.has(slot)) yield slot;
	}
	yield* busySlots;
}

module.exports = { SlotSearch };
