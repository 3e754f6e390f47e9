// Says why the daemon has refused a request, where its errno does not say enough.
"use strict";

const { randomInt } = require("node:crypto");
const fs = require("node:fs");
const { dirname } = require("node:path");

const { DisconnectedError, explain, systemError } = require("./errors.js");

const draining = "the daemon is shutting down; try again once it has restarted";
const atLimit =
	"a lock limit was reached (see lockfs status), or the file's fence cannot be enforced";

/**
 * Returns the error for ENOLCK.
 * @param {string} path
 * @param {boolean | undefined} isDraining undefined if the daemon does not tell
 */
function noLocksError(path, isDraining) {
	if (isDraining === undefined) return explain(systemError("ENOLCK", path), path);
	return new DisconnectedError(`${path}: ${isDraining ? draining : atLimit}`);
}

/**
 * Is Feed.askIfDraining for a constructor, which cannot wait for a thread.
 * @param {string} directory
 */
function askIfDrainingSync(directory) {
	try {
		const fd = fs.openSync(`${directory}/.lock@events,feed=${randomInt(1, 2 ** 48)}`, "r");
		try {
			const report = Buffer.alloc(1024);
			fs.readSync(fd, report);
			return report.includes("draining=1");
		} finally {
			fs.closeSync(fd);
		}
	} catch {
		return undefined;
	}
}

/**
 * Names the mode and the owner of the path, or of its closest parent that we can see.
 * @param {string} problem
 * @param {string} path
 */
function permissionError(problem, path) {
	for (let closest = path; closest !== "/"; closest = dirname(closest)) {
		try {
			const { mode, uid, gid } = fs.statSync(closest);
			const octal = (mode & 0o7777).toString(8).padStart(4, "0");
			const facts = `${closest} has mode ${octal} and owner ${uid}:${gid}`;
			const advice = `give user ${process.geteuid?.()} access with chown or chmod`;
			return systemError("EACCES", path, `${problem}; ${facts}, so ${advice}:`);
		} catch {
			// It is missing, or its parent is what keeps us out.
		}
	}
	return systemError("EACCES", path, `${problem}:`);
}

module.exports = { askIfDrainingSync, noLocksError, permissionError };
