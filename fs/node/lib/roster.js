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
 *
 * Members also step down at the mere risk of an outage. That can recur for as long as a disk is slow,
 * so it does not give more time to a member that is already missing.
 */
class Roster {
	/** @type {Members | null} null until the first list is known */
	#listed = null;
	#updatedAt = -Infinity;
	/** Since the last update, as is #hadRisk. */
	#hadOutage = false;
	#hadRisk = false;
	/** @type {Members} */
	#awaited = new Map();
	#waitStartedAt = -Infinity;
	/** @type {Map<string, number>} for those of #awaited that are missing */
	#missingSince = new Map();

	/** Records that the directory could not be read. */
	noteOutage() {
		this.#hadOutage = true;
	}

	/** Records that members may have stepped down, although no read has failed. */
	noteRisk() {
		this.#hadRisk = true;
	}

	/**
	 * Returns the members to list, or null if it has never known any, but some may return.
	 * @param {Members} present
	 * @param {{now: number, sessionTTL: number}} times in ms
	 */
	update(present, { now, sessionTTL }) {
		this.#startWaitIfDue(present, { now, sessionTTL });
		if (now >= this.#waitStartedAt + sessionTTL) {
			this.#awaited.clear();
			this.#missingSince.clear();
			this.#listed = present;
			return present;
		}

		const members = new Map(present);
		const missingSince = new Map();
		for (const [key, former] of this.#awaited) {
			const current = present.get(key);
			const since = this.#missingSince.get(key) ?? now;
			if (!current && now - since < sessionTTL) {
				members.set(key, former);
				missingSince.set(key, since);
			} else if (current && current.token === former.token) {
				this.#awaited.set(key, current); // It may have a new value.
			} else {
				this.#awaited.delete(key);
			}
		}
		this.#missingSince = missingSince;
		if (this.#listed || members.size > 0) this.#listed = members;
		return this.#listed;
	}

	/**
	 * @param {Members} present
	 * @param {{now: number, sessionTTL: number}} times in ms
	 */
	#startWaitIfDue(present, { now, sessionTTL }) {
		// While the daemon or this process is paused, an outage can pass without a failed read.
		const wasPaused = now - this.#updatedAt >= sessionTTL / 2;
		const isAfterOutage = this.#hadOutage || (this.#hadRisk && wasPaused);
		if (isAfterOutage) this.#missingSince.clear();
		if (isAfterOutage || (this.#hadRisk && this.#listed)) {
			this.#waitStartedAt = now;
			this.#awaited = new Map([...present, ...(this.#listed ?? [])]);
		}
		this.#updatedAt = now;
		this.#hadOutage = false;
		this.#hadRisk = false;
	}
}

module.exports = { Roster };
