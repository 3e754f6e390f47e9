// Who holds a key, how many wait for it, and who leads.
"use strict";

const { parseLines, unescapeField } = require("./lines.js");
const { canWrite, parseMode } = require("./modes.js");

/** @import * as api from "../index.js" */
/** @import { FileStatus, ListedLock, LockSource } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @param {string} text of NAME@nl,status, or "" for a key without a file */
function parseStatus(text) {
	/** @type {FileStatus} */
	const status = { isValid: true, waiters: 0, held: [], above: [], below: [] };
	for (const { kind, fields } of parseLines(text)) {
		if (kind === "file") {
			status.isValid = fields.valid === "1";
			status.waiters = Number(fields.waiters);
			if (fields["highest-slot"]) status.highestSlot = Number(fields["highest-slot"]);
		} else if (kind === "stalled") {
			status.isStalled = true;
		} else if (kind === "held" || kind === "above" || kind === "below") {
			status[kind].push(parseLock(fields));
		}
	}
	return status;
}

/**
 * @param {Record<string, string>} fields
 * @returns {ListedLock}
 */
function parseLock(fields) {
	return {
		path: unescapeField(fields.path),
		mode: parseMode(fields.mode),
		host: unescapeField(fields.host),
		pid: Number(fields.pid ?? 0),
		command: unescapeField(fields.comm),
		token: BigInt(fields.token ?? 0),
		since: new Date(fields.since ?? 0),
		isHold: fields.hold === "1",
		hasWritten: fields.wrote === "1",
	};
}

/**
 * @param {FileStatus} status
 * @returns {api.Status}
 */
function publicStatus({ held, waiters }) {
	const holders = held.map(({ mode, host, pid, command, token, since }) => {
		return { mode, host, pid, command, token: canWrite(mode) ? token : 0n, since };
	});
	return { holders, waiters };
}

/**
 * Returns the exclusive holder of a key, and never pairs it with another holder's value.
 * @param {LockSource} source
 * @param {string} path
 * @param {Cancellation} stop
 * @returns {Promise<api.Leader | null>}
 */
async function readLeader(source, path, stop) {
	let status = await source.status(path, stop);
	for (;;) {
		const holder = exclusiveHolder(status);
		if (!holder) return null;
		const { host, pid, token } = holder;
		if (!holder.hasWritten || !status.isValid) return { value: Buffer.alloc(0), host, pid, token };

		const value = await source.readLocalValue(path, stop);
		status = await source.status(path, stop);
		// If the same lock is still the writer, nobody else can have written in between.
		const writer = exclusiveHolder(status);
		const isUnchanged = writer?.token === token && writer.hasWritten && status.isValid;
		if (isUnchanged) return { value, host, pid, token };
		stop.throwIfCanceled();
	}
}

/** @param {FileStatus} status */
function exclusiveHolder(status) {
	return status.held.find((lock) => lock.mode === "ex");
}

module.exports = { parseStatus, publicStatus, readLeader };
