// Checks the arguments of the public calls.
"use strict";

const { inspect } = require("node:util");

const { parseMode } = require("./modes.js");
const { maxDelay } = require("./waiting.js");

/** @import * as api from "../index.js" */
/** @import { Lock, LockSet } from "./lock.js" */
/** @import { RequestOptions } from "./types.js" */

const leadOptionNames = ["ttl", "signal", "detectDeadlocks", "invalidateOnError"];
const slotOptionNames = ["timeout", ...leadOptionNames];
const lockOptionNames = ["shared", ...slotOptionNames, "mode"];
const directoryOptionNames = [...lockOptionNames, "inherit"];

/**
 * @param {api.LockOptions} options
 * @param {string[]} names the options that the call accepts
 * @returns {RequestOptions}
 */
function parseOptions(options, names = lockOptionNames) {
	checkOptionNames(options, names);
	const { signal, timeout = Infinity, ttl = Infinity } = options;
	const { detectDeadlocks = false, invalidateOnError = true } = options;
	checkDuration("timeout", timeout, 0);
	checkDuration("ttl", ttl, 1);
	const mode = modeOf(options);

	return {
		mode,
		timeout,
		ttl,
		signal,
		detectDeadlocks,
		invalidateOnError,
		marksOnDispose: Boolean(options.invalidateOnError),
		isLeader: false,
		isForSlot: false,
	};
}

/** @param {api.LockOptions} options */
function modeOf({ mode, shared }) {
	if (mode === undefined) return shared ? "pr" : "ex";
	const parsed = parseMode(mode);
	if (shared !== undefined && Boolean(shared) !== (parsed === "pr")) {
		throw new TypeError(`shared: ${shared} contradicts mode: "${mode}"; pass only the mode`);
	}
	return parsed;
}

/**
 * Refuses unknown options, because a misspelled timeout would mean waiting indefinitely.
 * @param {object} options
 * @param {string[]} names
 */
function checkOptionNames(options, names) {
	if (typeof options !== "object" || Object.keys(options).some((name) => !names.includes(name))) {
		throw new TypeError(`the options can be { ${names.join(", ")} }, not ${inspect(options)}`);
	}
}

/**
 * @param {string} name
 * @param {unknown} ms
 * @param {number} least
 */
function checkDuration(name, ms, least) {
	const isInRange = typeof ms === "number" && ms >= least && ms <= maxDelay;
	if (!isInRange && ms !== Infinity) {
		throw new RangeError(
			`${name} must be a number from ${least} to ${maxDelay} (ms), not ${inspect(ms)}`,
		);
	}
}

/**
 * @param {any[]} rest a function, which may be preceded by options
 * @returns {{options: api.LockOptions, work: (held: Lock | LockSet) => any}}
 */
function splitArguments(rest) {
	const [options = {}, work] = rest.length === 1 ? [{}, rest[0]] : rest;
	if (typeof work !== "function") throw new TypeError("the last argument must be a function");
	return { options, work };
}

module.exports = {
	checkDuration,
	checkOptionNames,
	directoryOptionNames,
	leadOptionNames,
	parseOptions,
	slotOptionNames,
	splitArguments,
};
