// Spells a request as an alias, for each version of the daemon. A daemon rejects an option that it
// does not know with EINVAL, which is how the package finds out what it supports.
"use strict";

const { leaderGrace } = require("./feed.js");
const { canWrite } = require("./modes.js");

/** @import { OpenCall, TaskRequest } from "./types.js" */

const maxOpenTime = 5000; // ms; the daemon's own limit for an open without wait=

/**
 * Returns the call that tries the options of version 0.10, then those of 0.9, and then neither.
 * A leader with a TTL tries those of 0.12, and then those of 0.10.
 * @param {string} path
 * @param {TaskRequest} options
 * @param {string} address the options that name a feed and a tag, or "" without a feed
 * @param {{isBackground: boolean, isWritable: boolean}} how
 * @returns {OpenCall}
 */
function openCall(path, options, address, { isBackground, isWritable }) {
	const { mode, timeout, ttl, isLeader, isForSlot, task } = options;
	let alias = `${path}@${mode},create,async${options.detectDeadlocks ? "" : ",nodlckwt"}${address}`;
	// In a partition, an open without `background` lasts for all of wait=, and the process cannot exit
	// meanwhile. So a long timeout is left to the caller, who closes the file.
	if (timeout <= maxOpenTime) alias += `,wait=${Math.ceil(timeout)}ms`;
	if (ttl < Infinity) alias += `,ttl=${Math.ceil(ttl)}ms`;
	// A grace period would make the successor wait for a leader whose TTL has expired.
	const hasGrace = isLeader && ttl === Infinity;
	if (address && hasGrace) alias += `,grace=${leaderGrace}ms`;

	let current = `,replace,checkclose,task=${task.number}`;
	let previous = ",replace";
	if (address) current += isBackground ? ",background,blocking" : ",blocking";
	const flags = isWritable ? "r+" : "r";
	if (address && isLeader && !hasGrace) {
		return ["open", alias, [`${current},leader`, `${current},notice`], flags];
	}

	if (address && !hasGrace && (ttl === Infinity || isForSlot)) {
		// This gives us a second to hear of a revocation or a shutdown before the next holder starts.
		// Version 0.8 would take 0.9's spelling for a promise to stop, but it rejects `replace`.
		current += ",notice";
		previous += ",grace=1000ns";
	}

	if (options.feature) return ["open", alias, [current], flags];
	return ["open", alias, [current, previous, ""], flags, canWrite(mode) ? flags : "r"];
}

/**
 * Reports whether an ending of openCall is for version 0.10 or later.
 * @param {string} ending
 */
function isCurrentEnding(ending) {
	return ending.includes(",task=");
}

module.exports = { isCurrentEnding, openCall };
