// What this host knows about a semaphore's slots.
"use strict";

/** @import { LockSource } from "./types.js" */

/**
 * @typedef {object} Survey
 * @property {number} size the directory's number of slots
 * @property {number} usable the slots from 1 to this number may be taken
 * @property {boolean} isShrinking whether a slot is held that was removed by lowering the number
 * @property {Set<number>} held lacks those that other hosts have taken in the last 50 ms
 */

const maxSlots = 2 ** 20;

/**
 * @param {LockSource} source
 * @param {number} count the program's number of slots
 * @returns {Promise<Survey>}
 */
async function surveySlots(source, count) {
	const { size, heldNames } = await source.readSlots();
	const held = slotsAmong(heldNames);
	// Each holder of a removed slot closes another one. A count would miss the newest holders.
	let usable = size;
	for (const slot of [...held].reverse()) {
		if (slot > usable && usable > 0) usable--;
	}
	// The lower number breaks neither limit, and lets a deployment change them one at a time.
	return { size, usable: Math.min(usable, count), isShrinking: usable < size, held: new Set(held) };
}

/**
 * Returns the names that are slot numbers, in ascending order.
 * @param {string[]} names
 */
function slotsAmong(names) {
	const numbers = [...new Set(names)].filter((name) => /^[1-9][0-9]*$/.test(name)).map(Number);
	return numbers.filter((number) => number <= maxSlots).sort((a, b) => a - b);
}

module.exports = { maxSlots, slotsAmong, surveySlots };
