// Spells a request as an alias, for each version of the daemon. A daemon rejects an option that it
// does not know with EINVAL, which is how the package finds out what it supports.
"use strict";

const { leaderGrace } = require("./feed.js");

/** @import { TaskRequest } from "./types.js" */

const maxOpenTime = 5000; // ms; the daemon's own limit for an open without wait=

/**
 * Returns what all versions understand, and the further options of 0.10, of 0.9 and of older ones.
 * @param {string} path
 * @param {TaskRequest} options
 * @param {string} address the options that name a feed and a tag, or "" without a feed
 */
function requestAlias(path, { shared, timeout, ttl, isLeader, task }, address) {
	let alias = `${path}@${shared ? "pr" : "ex"},create,async,nodlckwt${address}`;
	// In a partition, an open without `background` lasts for all of wait=, and the process cannot exit
	// meanwhile. So a long timeout is left to the caller, who closes the file.
	if (timeout <= maxOpenTime) alias += `,wait=${Math.ceil(timeout)}ms`;
	if (ttl < Infinity) alias += `,ttl=${Math.ceil(ttl)}ms`;
	if (address && isLeader) alias += `,grace=${leaderGrace}ms`;

	let current = `,replace,checkclose,task=${task.number}`;
	let previous = ",replace";
	if (address) current += ",background";
	if (address && !isLeader && ttl === Infinity) {
		// This gives us a second to hear of a revocation or a shutdown before the next holder starts.
		// Version 0.8 would take 0.9's spelling for a promise to stop, but it rejects `replace`.
		current += ",notice";
		previous += ",grace=1000ns";
	}
	return { alias, endings: [current, previous, ""] };
}

module.exports = { requestAlias };
