// Decides which task a request belongs to. The daemon lets one task lock both a directory and the
// keys below it, but makes different tasks exclude each other.
//
// A directory's lock therefore has a task of its own, which only its sublocks join.
//
// Any other request joins the task of the callback that makes it. That admits it nowhere. It tells
// the daemon that the outer lock is waiting for it, so that it can pass a waiting request for the
// directory, and so that a deadlock can be found.
"use strict";

const { AsyncLocalStorage } = require("node:async_hooks");
const { randomInt } = require("node:crypto");

const { isDirectoryLock } = require("./keys.js");

/** @import { Grant, Grantor } from "./types.js" */

const maxNumber = 2 ** 32 - 1;

// Each Worker, and each copy of this package, counts for itself in the same process.
let lastNumber = randomInt(maxNumber);
let lastMemberId = 0;

/** @type {AsyncLocalStorage<TaskMember[]>} the locks under which code runs, the innermost last */
const storage = new AsyncLocalStorage();

/** The place in a task of one call that takes a lock, or a set of them. */
class TaskMember {
	/** @type {Grant[]} */
	grants = [];
	#id = ++lastMemberId;
	/** @type {number[]} not the members themselves, which would keep all earlier ones in memory */
	#enclosingIds;
	#paths;
	#heldCount = 0;
	#hasLeft = false;
	#isOfDirectory;
	/** @type {TaskPaths | undefined} kept by a task's first member, once there is a second one */
	#taskPaths;

	/**
	 * @param {Grantor} source
	 * @param {string[]} paths
	 * @param {TaskMember} [directory] the lock of which this is a sublock
	 */
	constructor(source, paths, directory) {
		this.source = source;
		this.directory = directory;
		this.#paths = paths;
		this.#isOfDirectory = directory !== undefined || paths.some(isDirectoryLock);
		const enclosing = directory ? [directory] : this.#joinEnclosingTask();
		this.#enclosingIds = enclosing.map((outer) => outer.#id);
		/** @type {number} */
		this.number = enclosing.at(-1)?.number ?? nextNumber();
		/** @type {TaskMember} the member that has started the task */
		this.first = enclosing.at(-1)?.first ?? this;
		/** @type {boolean} whether other tasks' requests for these keys may be waiting for this task */
		this.mayBlockOthers = enclosing.some((outer) => outer === directory || this.#sharesKey(outer));
	}

	/**
	 * Returns the members whose callbacks have started the running code, and still hold a lock.
	 * @returns {TaskMember[]}
	 */
	static enclosing() {
		return storage.getStore()?.filter((member) => member.#heldCount > 0) ?? [];
	}

	/** @param {TaskMember} outer */
	isNestedIn(outer) {
		return this.#enclosingIds.includes(outer.#id);
	}

	/** @param {Grant} grant */
	noteGrant(grant) {
		this.grants.push(grant);
		this.#heldCount++;
	}

	noteRelease() {
		this.#heldCount--;
		if (this.#heldCount === 0) this.leave();
	}

	/** Says that the request has failed, or that all of its locks were released. */
	leave() {
		if (!this.#hasLeft) this.first.#taskPaths?.count(this.#paths, -1);
		this.#hasLeft = true;
	}

	/**
	 * Calls `work` as the callback of this member's locks.
	 * @template T
	 * @param {() => T} work
	 * @returns {T}
	 */
	run(work) {
		return storage.run([...TaskMember.enclosing(), this], work);
	}

	/**
	 * Returns the enclosing members of the task that it has joined, or none if it needs a new task.
	 * @returns {TaskMember[]}
	 */
	#joinEnclosingTask() {
		if (this.#isOfDirectory) return [];
		const enclosing = TaskMember.enclosing().filter((outer) => !outer.#isOfDirectory);
		const first = enclosing.at(-1)?.first;
		if (!first) return [];
		first.#taskPaths ??= new TaskPaths(first.#paths);
		if (first.#taskPaths.hasAboveOrBelow(this.#paths)) return [];
		first.#taskPaths.count(this.#paths, 1);
		return enclosing.filter((outer) => outer.first === first);
	}

	/** @param {TaskMember} other */
	#sharesKey(other) {
		return this.#paths.some((path) => other.#paths.includes(path));
	}
}

/**
 * The keys that a task holds or waits for. A key can be a directory, which would admit the keys
 * below it if they had the same task.
 */
class TaskPaths {
	/** @type {Map<string, number>} counts each key's path, and "DIRECTORY/" for all above it */
	#counts = new Map();

	/** @param {string[]} paths */
	constructor(paths) {
		this.count(paths, 1);
	}

	/**
	 * @param {string[]} paths
	 * @param {1 | -1} change
	 */
	count(paths, change) {
		for (const name of [...paths, ...directoriesAbove(paths).map((above) => `${above}/`)]) {
			const count = (this.#counts.get(name) ?? 0) + change;
			if (count > 0) this.#counts.set(name, count);
			else this.#counts.delete(name);
		}
	}

	/** @param {string[]} paths */
	hasAboveOrBelow(paths) {
		const hasAbove = directoriesAbove(paths).some((above) => this.#counts.has(above));
		return hasAbove || paths.some((path) => this.#counts.has(`${path}/`));
	}
}

/** @param {string[]} paths all in the same directory */
function directoriesAbove([path = ""]) {
	const directories = [];
	for (let end = path.indexOf("/", 1); end > 0; end = path.indexOf("/", end + 1)) {
		directories.push(path.slice(0, end));
	}
	return directories;
}

function nextNumber() {
	lastNumber = (lastNumber % maxNumber) + 1;
	return lastNumber;
}

module.exports = { TaskMember };
