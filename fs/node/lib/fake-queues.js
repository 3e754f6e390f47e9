// Decides which of a fake directory's requests are granted, by the daemon's main rules.
"use strict";

const { areCompatible, intents } = require("./modes.js");

/** @import { Mode } from "../index.js" */
/** @import { FakeMember } from "./fake-member.js" */
/** @import { FakeFile } from "./fake.js" */

class FakeQueues {
	/** @type {Map<string, FakeMember>} by path; a member excludes the locks on its own file only */
	members = new Map();
	#directoryLock;
	/** @type {Map<string, FakeFile[]>} each file's holders, and then its waiters in order */
	#queues = new Map();
	/** @type {Set<FakeFile>} those of all files, in the order of their latest requests */
	#all = new Set();
	#lastArrival = 0;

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
		file.arrival = ++this.#lastArrival;
		file.place = -Infinity; // A conversion that no holder blocks passes the waiting ones.
		if (!file.isHeld) {
			if (!this.#queues.has(file.path)) this.#queues.set(file.path, []);
			this.filesOf(file.path).push(file);
		}
		this.#all.delete(file);
		this.#all.add(file);
		if (this.#isBlocked(file)) {
			if (isTry) return "EAGAIN";
			if (file.isHeld) file.place = this.#placeOf(file);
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

	/** @param {string} path */
	removeMember(path) {
		this.members.delete(path);
		const [first] = this.filesOf(path);
		if (first) this.update(first);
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
		if (this.members.has(waiter.path) && waiter.pending?.mode !== "nl") return true;
		return !this.#blockersOf(waiter).next().done;
	}

	/**
	 * Yields the holders and the requests that a request has to wait for.
	 * @param {FakeFile} waiter
	 */
	*#blockersOf(waiter) {
		const files = this.#isDirectoryInUse ? [...this.#all] : this.filesOf(waiter.path);
		const isNested = this.#isDirectoryInUse && this.#isNested(waiter);
		let isEarlier = true;
		for (const other of files) {
			if (other === waiter) isEarlier = false;
			if (!isEarlier && !other.isHeld && !this.#isDirectoryInUse) return; // Holders come first.
			if (this.#conflicts(waiter, other, other.mode)) yield other;
			else if (this.#isAhead(other, waiter) && !(isNested && this.#mayPass(waiter, other)))
				yield other;
		}
	}

	/**
	 * On one file, requests stay in order even if their modes are compatible.
	 * @param {FakeFile} other
	 * @param {FakeFile} waiter
	 */
	#isAhead(other, waiter) {
		if (!other.pending || waiter.pending?.mode === "nl") return false;
		const isEarlier = other.arrival < waiter.arrival;
		if (other.path !== waiter.path) {
			return isEarlier && this.#conflicts(waiter, other, other.pending.mode);
		}
		return waiter.isHeld ? other.isHeld && other.place < waiter.place : isEarlier || other.isHeld;
	}

	/**
	 * Reports whether a request's task has a lock, for which the directory may be waiting.
	 * @param {FakeFile} waiter
	 */
	#isNested(waiter) {
		return this.#locksOfTask(waiter).length > 0;
	}

	/** @param {FakeFile} waiter */
	#locksOfTask(waiter) {
		return [...this.#all].filter((file) => file.isHeld && isSameTask(file, waiter));
	}

	/**
	 * Reports whether a request could be waiting for a nested one's task by way of the directory.
	 * @param {FakeFile} nested
	 * @param {FakeFile} other
	 */
	#mayPass(nested, other) {
		if (other.path !== nested.path) return true;
		if (nested.path === this.#directoryLock) {
			return this.#locksOfTask(nested).some(
				({ path, mode }) => path !== nested.path && mode !== "nl",
			);
		}
		return this.filesOf(this.#directoryLock).some(
			(directory) =>
				this.#conflicts(other, directory, directory.mode) ||
				(this.#isAhead(directory, other) && !this.#isNested(other)),
		);
	}

	/**
	 * Puts a conversion last among the waiting ones, or first if its lock blocks one of them.
	 * @param {FakeFile} file
	 */
	#placeOf(file) {
		const isBlocking = this.filesOf(file.path).some(
			(other) => other.isHeld && this.#conflicts(other, file, file.mode),
		);
		return isBlocking ? -file.arrival : file.arrival;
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
	 * Reports whether a new request closes a cycle.
	 * @param {FakeFile} newest
	 */
	#isDeadlocked(newest) {
		if (!takesPartInDetection(newest)) return false;
		const waiters = [...this.#all].filter(takesPartInDetection);
		const reached = new Set([newest]);
		for (const waiter of reached) {
			for (const blocker of this.#blockersOf(waiter)) {
				const awaited = waiters.filter(
					(file) =>
						isMadeUnder(file, blocker) || (file !== waiter && isConvertedUnder(file, blocker)),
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

/**
 * Reports whether a request is a lock's own, is part of its set, or comes from its block.
 * @param {FakeFile} request
 * @param {FakeFile} lock
 */
function isMadeUnder(request, lock) {
	const { task } = request.options;
	return task === lock.options.task || task.isNestedIn(lock.options.task);
}

/**
 * Reports whether a request converts an outer lock, as the block of an inner one can do.
 * @param {FakeFile} request
 * @param {FakeFile} lock
 */
function isConvertedUnder(request, lock) {
	return request.isHeld && lock.isHeld && lock.options.task.isNestedIn(request.options.task);
}

/** @param {FakeFile} file */
function takesPartInDetection(file) {
	return file.pending !== undefined && (file.isHeld || file.options.detectDeadlocks);
}

module.exports = { FakeQueues };
