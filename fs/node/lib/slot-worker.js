// Tells a wait for another worker of the same task from a deadlock.
//
// The daemon presumes that a request is deadlocked if it has waited long for a lock of its own task.
// At a semaphore with one slot, that is also how the workers of a task take turns. Only the package
// knows whether the request comes from the holder's own block.
"use strict";

/** @import { TaskMember } from "./tasks.js" */
/** @import { Grant } from "./types.js" */

/** @typedef {{member: TaskMember, grant: Grant}} SlotHolder */

/** @type {WeakMap<TaskMember, Map<string, SlotHolder>>} by a task's first member, and then by path */
const latestHolders = new WeakMap();

/** One request for a semaphore's only slot, among the other requests of its task. */
class SlotWorker {
	#path;
	#member;
	#holders;
	/** @type {SlotHolder | undefined} from before the wait */
	#finishedHolder;

	/**
	 * @param {string} path of the semaphore
	 * @param {TaskMember} member
	 */
	constructor(path, member) {
		this.#path = path;
		this.#member = member;
		this.#holders = latestHolders.get(member.first) ?? new Map();
		latestHolders.set(member.first, this.#holders);
	}

	noteRequest() {
		const holder = this.#holders.get(this.#path);
		if (holder && !holder.grant.isHeld) this.#finishedHolder = holder;
	}

	/** @param {Grant} grant */
	noteGrant(grant) {
		this.#holders.set(this.#path, { member: this.#member, grant });
	}

	/** If so, any real cycle is found without this wait, or else by the next request. */
	hasWaitedForOtherWorker() {
		const holder = this.#holders.get(this.#path);
		if (!holder || holder === this.#finishedHolder) return false;
		return !this.#member.isNestedIn(holder.member);
	}
}

module.exports = { SlotWorker };
