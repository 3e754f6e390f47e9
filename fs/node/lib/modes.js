// The six lock modes, and how they relate to each other.
"use strict";

const { inspect } = require("node:util");

/** @import { Mode } from "../index.js" */

/** @type {Record<Mode, Mode[]>} the modes that others can hold at the same time */
const compatibleModes = {
	nl: ["nl", "cr", "cw", "pr", "pw", "ex"],
	cr: ["nl", "cr", "cw", "pr", "pw"],
	cw: ["nl", "cr", "cw"],
	pr: ["nl", "cr", "pr"],
	pw: ["nl", "cr"],
	ex: ["nl"],
};

/** @type {Record<Mode, Mode>} what a lock places on each directory above it */
const intents = { nl: "nl", cr: "cr", pr: "cr", cw: "cw", pw: "cw", ex: "cw" };

/** @param {unknown} text */
function parseMode(text) {
	const mode = typeof text === "string" ? text.toLowerCase() : "";
	if (!Object.hasOwn(compatibleModes, mode)) {
		throw new RangeError(`the mode must be nl, cr, cw, pr, pw or ex, not ${inspect(text)}`);
	}
	return /** @type {Mode} */ (mode);
}

/**
 * @param {Mode} one
 * @param {Mode} other
 */
function areCompatible(one, other) {
	return compatibleModes[one].includes(other);
}

/**
 * Reports whether one mode excludes all that another does. Neither of CW and PR covers the other.
 * @param {Mode} stronger
 * @param {Mode} weaker
 */
function covers(stronger, weaker) {
	return compatibleModes[stronger].every((mode) => areCompatible(weaker, mode));
}

/** @param {Mode} mode */
function canWrite(mode) {
	return mode === "ex" || mode === "pw";
}

module.exports = { areCompatible, canWrite, covers, intents, parseMode };
