// Decides which members a follower lists, for observeAll.
"use strict";

/** @import { Leader } from "../index.js" */
/** @typedef {Map<string, Leader>} Members */

/**
 * Keeps the missing members for one session TTL after an outage.
 *
 * An outage ends every lock, and the members need a moment to register again. One that still has its
 * old token is not safe yet, because its host's former session may be about to end. Only a new token
 * shows that it is back.
 */
class Roster {
	/** @type {Members | null} null until the first list is known */
	#listed = null;
	/** Whether there was an outage since the last update. */
	#hadOutage = false;
	/** @type {Members} */
	#awaited = new Map();
	#outageEndedAt = -Infinity;

	noteOutage() {
		this.#hadOutage = true;
	}

	/**
	 * Returns the members to list, or null if it has never known any, but some may return.
	 * @param {Members} present
	 * @param {{now: number, sessionTTL: number}} times in ms
	 */
	update(present, { now, sessionTTL }) {
		if (this.#hadOutage) {
			this.#hadOutage = false;
			this.#outageEndedAt = now;
			this.#awaited = new Map([...present, ...(this.#listed ?? [])]);
		}
		if (now >= this.#outageEndedAt + sessionTTL) {
			this.#awaited.clear();
			this.#listed = present;
			return present;
		}

		const members = new Map(present);
		for (const [key, former] of this.#awaited) {
			const current = present.get(key);
			if (!current) {
				members.set(key, former);
			} else if (current.token === former.token) {
				this.#awaited.set(key, current); // It may have a new value.
			} else {
				this.#awaited.delete(key);
			}
		}
		if (this.#listed || members.size > 0) this.#listed = members;
		return this.#listed;
	}
}

module.exports = { Roster };
