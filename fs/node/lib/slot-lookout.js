// Notices when a semaphore's queue stands still although slots are free, as behind a stopped process
// or a dead host. Each free slot is then offered to one of this process's waiters, oldest first. A
// process has one lookout for each semaphore that it waits for.
//
// A waiter whose timeout is too short for that also joins a hurried lookout, which needs less time to
// call it a stall. Its offers are only for a try-lock, which cannot pass the head's requests.
"use strict";

const { randomInt } = require("node:crypto");
const { setTimeout: sleep } = require("node:timers/promises");

const { queueName } = require("./keys.js");
const { surveySlots } = require("./slot-survey.js");
const { Cancellation, now } = require("./waiting.js");

/** @import { Survey } from "./slot-survey.js" */
/** @import { LockSource } from "./types.js" */

/** @typedef {{slot: number, survey: Survey, isHurried: boolean}} Offer */
/** @typedef {(offer: Offer) => void} OnOffer */

const fullStallTime = 1000; // ms for which the head of the queue may leave a slot unused
// Any less would take a busy head for stalled, and slow it down further.
const minStallTime = fullStallTime / 16;
const stallShare = 0.3; // of a timeout; it leaves time to start over if the head's TTL expires meanwhile
const usualPause = 250; // ms
const maxPause = 5000; // ms

/** @type {Map<string, SlotLookout>} */
const lookouts = new Map();

class SlotLookout {
	#source;
	#count;
	#stallTime;
	/** @type {Set<OnOffer>} oldest first */
	#waiters = new Set();
	/** The time of the last arrival or offer. */
	#activeAt = 0;
	/** The token of the head that was last seen next to a free slot, and when that was. */
	#head = 0n;
	#checkedAt = -Infinity;
	#isStalled = false;

	/**
	 * Returns a function that ends the offers.
	 * @param {LockSource} source
	 * @param {number} count
	 * @param {number} stallTime
	 * @param {OnOffer} onOffer
	 */
	static join(source, count, stallTime, onOffer) {
		const id = `${source.path}@${count}@${stallTime}`;
		const lookout = lookouts.get(id) ?? new SlotLookout(source, count, stallTime);
		if (!lookouts.has(id)) void lookout.#run(id);
		lookout.#waiters.add(onOffer);
		lookout.#activeAt = now();
		return () => lookout.#waiters.delete(onOffer);
	}

	/**
	 * @param {LockSource} source
	 * @param {number} count
	 * @param {number} stallTime
	 */
	constructor(source, count, stallTime) {
		this.#source = source;
		this.#count = count;
		this.#stallTime = stallTime;
	}

	/**
	 * Looks less often as time passes, so that a crowd that waits for hours costs little.
	 * @param {string} id
	 */
	async #run(id) {
		lookouts.set(id, this);
		const minPause = Math.min(Math.ceil(this.#stallTime / 2), usualPause);
		let lookedAt = -Infinity;
		for (;;) {
			// With a fixed pause, one process could always look just before the others.
			await sleep(minPause / 2 + randomInt(minPause), undefined, { ref: false });
			if (this.#waiters.size === 0) break;
			if (now() - lookedAt < Math.min((now() - this.#activeAt) / 10, maxPause)) continue;
			lookedAt = now();
			await this.#look().catch(() => {}); // The waiters' own requests report it.
		}
		lookouts.delete(id);
	}

	async #look() {
		const survey = await surveySlots(this.#source, this.#count);
		const usable = Array.from({ length: survey.usable }, (_, index) => index + 1);
		const free = usable.filter((slot) => !survey.held.has(slot));
		if (free.length === 0) return;
		if (now() - this.#checkedAt >= this.#stallTime) await this.#checkQueue();
		if (!this.#isStalled) return;

		this.#activeAt = now();
		for (const onOffer of [...this.#waiters].slice(0, free.length)) {
			const [slot] = free.splice(randomInt(free.length), 1);
			if (slot) onOffer({ slot, survey, isHurried: this.#stallTime < fullStallTime });
		}
	}

	async #checkQueue() {
		const path = `${this.#source.path}/${queueName}`;
		const queue = await this.#source.status(path, new Cancellation());
		const head = queue.held[0]?.token ?? 0n;
		this.#isStalled = queue.isStalled === true || (head !== 0n && head === this.#head);
		this.#head = head;
		this.#checkedAt = now();
	}
}

/**
 * Returns the stall times of a waiter's lookouts. Halving lets similar timeouts share one.
 * @param {number} timeout
 */
function stallTimesFor(timeout) {
	let stallTime = fullStallTime;
	while (stallTime > Math.max(timeout * stallShare, minStallTime)) stallTime /= 2;
	return new Set([fullStallTime, stallTime]);
}

module.exports = { SlotLookout, stallTimesFor };
