// What this host knows about a semaphore's slots.
"use strict";

const { directoryLockOf } = require("./keys.js");
const { Cancellation } = require("./waiting.js");

/** @import { LockSource } from "./types.js" */

/**
 * @typedef {object} Survey
 * @property {number} size the directory's number of slots
 * @property {number} usable the slots from 1 to this number may be taken
 * @property {boolean} isShrinking whether a slot is held that was removed by lowering the number
 * @property {Set<number>} held lacks those that other hosts have taken in the last 50 ms
 */

const maxSlots = 2 ** 20;
const minFreeToReclaim = 16;
const maxReclaims = 2;

/**
 * @param {LockSource} source
 * @param {number} count the program's number of slots
 * @returns {Promise<Survey>}
 */
async function surveySlots(source, count) {
	const { size, heldNames } = await source.readSlots();
	const numbers = slotsAmong(heldNames);
	const hasHigherNumber = numbers.some((number) => number > size);
	const highest = hasHigherNumber ? await readHighestSlot(source, new Cancellation()) : size;
	const held = numbers.filter((number) => number <= (highest ?? maxSlots));
	// Each holder of a removed slot closes another one. A count would miss the newest holders.
	let usable = size;
	for (const slot of [...held].reverse()) {
		if (slot <= usable || usable === 0) break;
		if (slot <= size || (await hasRunningHolder(source, slot))) usable--;
	}
	// The lower number breaks neither limit, and lets a deployment change them one at a time.
	return { size, usable: Math.min(usable, count), isShrinking: usable < size, held: new Set(held) };
}

/**
 * Returns the highest number that a slot has ever had, if the daemon knows it. A file with a higher
 * number is an ordinary lock, such as an order's.
 * @param {LockSource} source
 * @param {Cancellation} stop
 */
async function readHighestSlot(source, stop) {
	return (await source.status(directoryLockOf(source.path), stop)).highestSlot;
}

/**
 * An operator may have put a hold on a slot before removing it. That is no call.
 * @param {LockSource} source
 * @param {number} slot
 */
async function hasRunningHolder(source, slot) {
	const { held } = await source.status(`${source.path}/${slot}`, new Cancellation());
	return held.some((lock) => lock.mode === "ex" && !lock.isHold);
}

/**
 * Returns the names that are slot numbers, in ascending order.
 * @param {string[]} names
 */
function slotsAmong(names) {
	const numbers = [...new Set(names)].filter((name) => /^[1-9][0-9]*$/.test(name)).map(Number);
	return numbers.filter((number) => number <= maxSlots).sort((a, b) => a - b);
}

/** The slots that one semaphore object has had. */
class RecentSlots {
	/** @type {Set<number>} the most recent last */
	#slots = new Set();
	#reclaimCount = 0;

	/** @param {number} slot */
	add(slot) {
		this.#slots.delete(slot);
		this.#slots.add(slot);
	}

	/**
	 * Returns those that are free, the most recent first.
	 * @param {Survey} survey
	 */
	listFree({ usable, held }) {
		return [...this.#slots].reverse().filter((slot) => slot <= usable && !held.has(slot));
	}

	/**
	 * Reports whether the head may leave the queue before it has a slot. It is all but certain to get
	 * one if it had this slot before, and many others are free. In case they only look free, few
	 * requests do so at a time, because each would ask for them all.
	 * @param {number | undefined} slot
	 * @param {Survey} survey
	 */
	startReclaim(slot, { usable, held }) {
		const areManyFree = usable - held.size >= minFreeToReclaim;
		if (!slot || !areManyFree || this.#reclaimCount === maxReclaims) return false;
		this.#slots.delete(slot); // The next head will prefer another one.
		this.#reclaimCount++;
		return true;
	}

	endReclaim() {
		this.#reclaimCount--;
	}
}

module.exports = { maxSlots, readHighestSlot, RecentSlots, slotsAmong, surveySlots };
