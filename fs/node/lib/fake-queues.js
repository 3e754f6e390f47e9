// Decides which of a fake directory's requests are granted, by the daemon's main rules.
"use strict";

const { areCompatible, intents } = require("./modes.js");

/** @import { Mode } from "../index.js" */
/** @import { FakeFile } from "./fake.js" */

class FakeQueues {
	#directoryLock;
	/** @type {Map<string, FakeFile[]>} each file's holders, and then its waiters in order */
	#queues = new Map();
	/** @type {Set<FakeFile>} those of all files, oldest first */
	#all = new Set();

	/** @param {string} directoryLock the path of the directory's own lock */
	constructor(directoryLock) {
		this.#directoryLock = directoryLock;
	}

	/** @param {string} path */
	filesOf(path) {
		return this.#queues.get(path) ?? [];
	}

	/**
	 * Returns the paths of the locks above or below a file.
	 * @param {string} path
	 */
	relatedPaths(path) {
		if (path !== this.#directoryLock) return [this.#directoryLock];
		return [...this.#queues.keys()].filter((other) => other !== path);
	}

	/**
	 * Grants or queues a file's pending request, or returns why the caller must refuse it.
	 * @param {FakeFile} file
	 * @param {boolean} isTry
	 */
	enter(file, isTry) {
		if (!file.isHeld) {
			if (!this.#queues.has(file.path)) this.#queues.set(file.path, []);
			this.filesOf(file.path).push(file);
			this.#all.add(file);
		}
		if (this.#isBlocked(file)) {
			if (isTry) return "EAGAIN";
			if (this.#isDeadlocked(file)) return "EDEADLK";
		} else {
			this.#grant(file);
		}
		this.update(file);
		return undefined;
	}

	/**
	 * Grants what a change of one file has made possible, and tells the holders that block the rest.
	 * @param {FakeFile} changed
	 */
	update(changed) {
		if (!changed.isHeld && !changed.pending) this.#remove(changed);
		const concernsAll = changed.path === this.#directoryLock || this.#isDirectoryInUse;
		const files = concernsAll ? [...this.#all] : this.filesOf(changed.path);
		for (;;) {
			// On one file, nobody can pass the first new request.
			const candidates = concernsAll ? files : files.slice(0, countHolders(files) + 1);
			const next = candidates.find((file) => file.pending && !this.#isBlocked(file));
			if (!next) {
				if (candidates.some((file) => file.pending)) this.#tellHolders(candidates, files);
				return;
			}
			this.#grant(next);
		}
	}

	/** @param {FakeFile} file */
	#grant(file) {
		const files = this.filesOf(file.path);
		const place = countHolders(files);
		if (!file.isHeld && files[place] !== file) {
			files.splice(files.indexOf(file), 1);
			files.splice(place, 0, file);
		}
		file.pending?.grant();
	}

	/**
	 * @param {FakeFile[]} holders may include waiters
	 * @param {FakeFile[]} waiters may include holders
	 */
	#tellHolders(holders, waiters) {
		for (const holder of holders.filter((file) => file.mode !== "nl" && !file.isWanted)) {
			if (waiters.some((waiter) => this.#conflicts(waiter, holder, holder.mode)))
				holder.noteBlocking();
		}
	}

	get #isDirectoryInUse() {
		return this.#queues.has(this.#directoryLock);
	}

	/** @param {FakeFile} file */
	#remove(file) {
		if (!this.#all.delete(file)) return;
		const files = this.filesOf(file.path);
		files.splice(files.indexOf(file), 1);
		if (files.length === 0) this.#queues.delete(file.path);
	}

	/** @param {FakeFile} waiter */
	#isBlocked(waiter) {
		return !this.#blockersOf(waiter).next().done;
	}

	/**
	 * Yields the holders and the requests that a request has to wait for.
	 * @param {FakeFile} waiter
	 */
	*#blockersOf(waiter) {
		const files = this.#isDirectoryInUse ? [...this.#all] : this.filesOf(waiter.path);
		// The queue may be waiting for a task that has the directory, or a key in it.
		const isNested =
			this.#isDirectoryInUse && files.some((file) => file.isHeld && isSameTask(file, waiter));
		const skipsQueue = waiter.isHeld || isNested;
		let isEarlier = true;
		for (const other of files) {
			if (other === waiter) isEarlier = false;
			if (!isEarlier && !other.isHeld && !this.#isDirectoryInUse) return; // Holders come first.
			const isAhead = !skipsQueue && (isEarlier || other.isHeld);
			const isInTheWay = this.#conflicts(waiter, other, other.mode);
			if (isInTheWay || (isAhead && this.#staysBehind(waiter, other))) yield other;
		}
	}

	/**
	 * On one file, only NL passes an earlier request, even if their modes are compatible.
	 * @param {FakeFile} waiter
	 * @param {FakeFile} earlier
	 */
	#staysBehind(waiter, earlier) {
		if (!earlier.pending) return false;
		if (earlier.path === waiter.path) return waiter.pending?.mode !== "nl";
		return this.#conflicts(waiter, earlier, earlier.pending.mode);
	}

	/**
	 * @param {FakeFile} waiter
	 * @param {FakeFile} other
	 * @param {Mode} otherMode
	 */
	#conflicts(waiter, other, otherMode) {
		if (other === waiter || !waiter.pending) return false;
		const { mode } = waiter.pending;
		if (other.path === waiter.path) return !areCompatible(mode, otherMode);
		if (isSameTask(other, waiter)) return false;
		if (waiter.path === this.#directoryLock) return !areCompatible(mode, intents[otherMode]);
		return other.path === this.#directoryLock && !areCompatible(intents[mode], otherMode);
	}

	/**
	 * Reports whether a new request closes a cycle. A lock waits for the requests made under it.
	 * @param {FakeFile} newest
	 */
	#isDeadlocked(newest) {
		if (!takesPartInDetection(newest)) return false;
		const waiters = [...this.#all].filter(takesPartInDetection);
		const reached = new Set([newest]);
		for (const waiter of reached) {
			for (const blocker of this.#blockersOf(waiter)) {
				const awaited = waiters.filter(
					(file) => file === blocker || file.options.task.isNestedIn(blocker.options.task),
				);
				if (awaited.includes(newest)) return true;
				for (const file of awaited) reached.add(file);
			}
		}
		return false;
	}
}

/** @param {FakeFile[]} queue */
function countHolders(queue) {
	const firstWaiter = queue.findIndex((file) => !file.isHeld);
	return firstWaiter < 0 ? queue.length : firstWaiter;
}

/**
 * @param {FakeFile} one
 * @param {FakeFile} other
 */
function isSameTask(one, other) {
	return one.options.task.number === other.options.task.number;
}

/** @param {FakeFile} file */
function takesPartInDetection(file) {
	return file.pending !== undefined && (file.isHeld || file.options.detectDeadlocks);
}

module.exports = { FakeQueues };
