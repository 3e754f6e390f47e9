// Refuses a sublock that would wait forever for its own directory's lock.
//
// A daemon outside of the host's PID namespace sees every process as 0. It cannot go by the task's
// number alone, because other processes can use the same one. So only we know that the key is nested.
"use strict";

const { dirname } = require("node:path");

const { LockError } = require("./errors.js");
const { areCompatible, intents } = require("./modes.js");
const { Cancellation } = require("./waiting.js");

/** @import { Grant, LockSource, TaskRequest } from "./types.js" */

const unseen =
	"cannot lock a key under its directory's lock, because the daemon cannot see this process; " +
	"run the daemon in the host's PID namespace";

/** @type {WeakMap<Grant, Promise<boolean>>} the result of isUnseen for each directory's lock */
const answers = new WeakMap();

/**
 * Returns the lock on a directory that a request can pass only because it is its task's own.
 * @param {string} path
 * @param {TaskRequest} options
 */
function findOwnDirectory(path, { task, mode }) {
	return task.directory?.grants.find((lock) => {
		const isBelow = path.startsWith(`${dirname(lock.path)}/`);
		return isBelow && lock.isHeld && !areCompatible(lock.mode, intents[mode]);
	});
}

/**
 * @param {LockSource} source
 * @param {string} path
 * @param {Grant} directory from findOwnDirectory
 */
async function checkNesting(source, path, directory) {
	if (!answers.has(directory)) answers.set(directory, isUnseen(source, directory));
	if (await answers.get(directory)) throw new LockError(`${path}: ${unseen}`);
}

/**
 * @param {LockSource} source
 * @param {Grant} directory
 */
async function isUnseen(source, directory) {
	try {
		const { held } = await source.status(directory.path, new Cancellation());
		return held.length > 0 && held.every(({ pid }) => pid === 0);
	} catch {
		return false; // The request itself deals with an outage.
	}
}

module.exports = { checkNesting, findOwnDirectory };
