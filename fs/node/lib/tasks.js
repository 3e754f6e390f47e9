// Decides which task a request belongs to. The daemon lets one task lock both a directory and the
// keys below it, but makes different tasks exclude each other.
//
// A request starts a new task, unless it is made by work that runs under a lock that is still held.
// An explicit request ignores that: it names its parent lock or has a task of its own, and passes no
// task on.
"use strict";

const { AsyncLocalStorage } = require("node:async_hooks");
const { randomInt } = require("node:crypto");

const { isDirectoryLock } = require("./keys.js");

/** @import { Grant } from "./types.js" */

const maxNumber = 2 ** 32 - 1;

// Each Worker, and each copy of this package, counts for itself in the same process.
let lastNumber = randomInt(maxNumber);
let lastMemberId = 0;

/** @type {AsyncLocalStorage<TaskMember[]>} the locks under which code runs, the innermost last */
const storage = new AsyncLocalStorage();

/** The place in a task of one call that takes a lock, or a set of them. */
class TaskMember {
	#id = ++lastMemberId;
	/** @type {number[]} not the members themselves, which would keep all earlier ones in memory */
	#enclosingIds;
	#directory;
	#paths;
	#heldCount = 0;
	#isExplicit;

	/**
	 * @param {string} directory of the keys
	 * @param {string[]} paths
	 * @param {TaskMember[]} [parents] of an explicit request: one for a sublock, and otherwise none
	 */
	constructor(directory, paths, parents) {
		const enclosing = parents ?? TaskMember.#enclosing();
		this.#isExplicit = parents !== undefined;
		this.#directory = `${directory}/`;
		this.#paths = paths;
		this.#enclosingIds = enclosing.map((outer) => outer.#id);
		/** @type {number} */
		this.number = enclosing.at(-1)?.number ?? nextNumber();
		/** @type {TaskMember} the member that has started the task */
		this.first = enclosing.at(-1)?.first ?? this;
		/** @type {boolean} whether other tasks' requests for these keys may be waiting for this task */
		this.mayBlockOthers = enclosing.some((outer) => this.#isExplicit || this.#overlaps(outer));
		/** @type {Grant[]} its own lock on a directory, and those under which it was requested */
		this.directoryLocks = enclosing.at(-1)?.directoryLocks.filter((lock) => lock.isHeld) ?? [];
	}

	/** @param {TaskMember} outer */
	isNestedIn(outer) {
		return this.#enclosingIds.includes(outer.#id);
	}

	/** @param {Grant} grant */
	noteGrant(grant) {
		if (isDirectoryLock(grant.path)) this.directoryLocks.push(grant);
		this.#heldCount++;
	}

	noteRelease() {
		this.#heldCount--;
	}

	/**
	 * Calls `work`, whose requests belong to this task until this member's locks are released.
	 * @template T
	 * @param {() => T} work
	 * @returns {T}
	 */
	run(work) {
		if (this.#isExplicit) return work();
		const others = TaskMember.#enclosing().filter((member) => member !== this);
		return storage.run([...others, this], work);
	}

	/** @returns {TaskMember[]} */
	static #enclosing() {
		return storage.getStore()?.filter((member) => member.#heldCount > 0) ?? [];
	}

	/** @param {TaskMember} other */
	#overlaps(other) {
		const [ours, theirs] = [this.#directory, other.#directory];
		if (ours !== theirs) return ours.startsWith(theirs) || theirs.startsWith(ours);
		const hasDirectoryLock =
			this.#paths.some(isDirectoryLock) || other.#paths.some(isDirectoryLock);
		return hasDirectoryLock || this.#paths.some((path) => other.#paths.includes(path));
	}
}

function nextNumber() {
	lastNumber = (lastNumber % maxNumber) + 1;
	return lastNumber;
}

module.exports = { TaskMember };
