// Ends a wait that a directory's lock puts between a callback and the request that it has made.
//
// The request does not fail at once, because the callback need not be waiting for it. A queue such
// as p-queue even starts a stranger's job in the context of the job before.
"use strict";

const { clearTimeout, setTimeout } = require("node:timers");

const { DeadlockError, sublockExample } = require("./errors.js");
const { isDirectoryLock } = require("./keys.js");
const { areCompatible, intents } = require("./modes.js");
const { TaskMember } = require("./tasks.js");

/** @import { Mode } from "../index.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @typedef {{path: string, mode: Mode}} Claim a request or a lock */

// The manual promises the error within 10 s, and from a stand-in within a second.
const patience = 9000; // ms
const standInPatience = 800; // ms

/**
 * Cancels a request or a conversion if a lock of the calling code keeps blocking it. It returns a
 * function that stops watching.
 * @param {TaskMember} task
 * @param {{paths: string[], mode: Mode, timeout: number}} request
 * @param {Pick<Cancellation, "cancel">} stop
 */
function watchForSelfDeadlock(task, { paths, mode, timeout }, stop) {
	const ownLocks = enclosingLocks(task);
	if (ownLocks.length === 0) return () => {};
	const findBlocker = () =>
		ownLocks.find((lock) => lock.isHeld && paths.some((path) => isBlocked({ path, mode }, lock)));
	if (timeout === 0 || !findBlocker()) return () => {};

	const check = () => {
		const blocker = findBlocker();
		if (!blocker) return;
		const problem = `waiting would deadlock, because the caller's own callback holds ${blocker.path}`;
		const advice = `lock the directory first, and its keys through that lock: ${sublockExample}`;
		stop.cancel(new DeadlockError(`${paths[0]}: ${problem}; ${advice}`));
	};
	const timer = setTimeout(check, task.source.canStall ? patience : standInPatience);
	return () => clearTimeout(timer);
}

/**
 * Returns the locks of other tasks under which the calling code runs.
 * @param {TaskMember} task
 */
function enclosingLocks({ number, source }) {
	const locks = [];
	const members = TaskMember.enclosing().flatMap((outer) =>
		outer.directory ? [outer, outer.directory] : [outer],
	);
	for (const outer of members) {
		// All stand-ins have the same paths, but each is a directory of its own.
		const isSameTree = outer.source === source || (outer.source.canStall && source.canStall);
		if (!isSameTree || outer.number === number) continue;
		locks.push(...outer.grants);
	}
	return locks;
}

/**
 * Two locks on one key do not count, because those are left to the daemon's deadlock detection.
 * @param {Claim} request
 * @param {Claim} lock
 */
function isBlocked(request, lock) {
	const [wanted, held] = [resourceOf(request), resourceOf(lock)];
	if (wanted.startsWith(`${held}/`)) return !areCompatible(intents[request.mode], lock.mode);
	if (held.startsWith(`${wanted}/`)) return !areCompatible(request.mode, intents[lock.mode]);
	const isDirectory = isDirectoryLock(request.path) || isDirectoryLock(lock.path);
	return wanted === held && isDirectory && !areCompatible(request.mode, lock.mode);
}

/** @param {Claim} claim */
function resourceOf({ path }) {
	return isDirectoryLock(path) ? path.slice(0, path.lastIndexOf("/")) : path;
}

module.exports = { watchForSelfDeadlock };
