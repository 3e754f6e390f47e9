// Makes the error of a timeout say which locks were in the way.
"use strict";

const { codeOf, explain, LockTimeoutError } = require("./errors.js");
const { isDirectoryLock, queueName } = require("./keys.js");
const { areCompatible, intents } = require("./modes.js");
const { within } = require("./waiting.js");

/** @import { Mode } from "../index.js" */
/** @import { FileStatus, Grantor, ListedLock } from "./types.js" */

const maxInquiryTime = 100; // ms by which a timeout may be delayed
const maxInquiries = 8; // The rest of a crowd of timeouts goes without an explanation.
const maxNamedLocks = 3;

/**
 * Translates the error of a request or a conversion. It never rejects.
 * @param {unknown} error
 * @param {Grantor} source
 * @param {string} path
 * @param {Mode} mode
 */
async function explainFailure(error, source, path, mode) {
	const explained = /** @type {Error} */ (explain(error, path));
	if (codeOf(error) !== "ETIMEDOUT") return explained;
	const status = await source.quickStatus(path);
	if (!status) return explained;

	const obstacles = [
		...status.held,
		...status.above.filter((lock) => !areCompatible(lock.mode, intents[mode])),
		...status.below.filter(
			(lock) => !areCompatible(mode, intents[lock.mode]) && !lock.path.endsWith(`/${queueName}`),
		),
	];
	const subject = isDirectoryLock(path) ? "the directory" : "it";
	const parts = obstacles.slice(0, maxNamedLocks).map((lock) => describe(lock, subject));
	if (obstacles.length > parts.length) parts.push(`and ${obstacles.length - parts.length} more`);
	return new LockTimeoutError([explained.message, ...parts].join("; "));
}

/**
 * @param {ListedLock} lock
 * @param {string} subject what to call the requested file itself
 */
function describe({ path, mode, command, pid, host }, subject) {
	const holder = pid > 0 ? `${command} (pid ${pid} on ${host})` : `host ${host}`;
	return `${path || subject} is held in ${mode.toUpperCase()} by ${holder}`;
}

/** Bounds the time and the number of the status reads that one mount's timeouts cause. */
class Inquiries {
	/** @type {Map<string, Promise<FileStatus | undefined>>} */
	#pending = new Map();

	/**
	 * @param {string} path
	 * @param {() => Promise<FileStatus>} read
	 */
	ask(path, read) {
		if (!this.#pending.has(path) && this.#pending.size < maxInquiries) {
			const answer = read()
				.catch(() => undefined)
				.finally(() => this.#pending.delete(path));
			this.#pending.set(path, within(maxInquiryTime, answer));
		}
		return this.#pending.get(path);
	}
}

module.exports = { explainFailure, Inquiries };
