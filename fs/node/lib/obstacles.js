// Makes the error of a timeout say which locks were in the way.
"use strict";

const { codeOf, explain, LockTimeoutError } = require("./errors.js");
const { queueName } = require("./keys.js");
const { areCompatible, intents } = require("./modes.js");
const { noLocksError } = require("./refusals.js");
const { within } = require("./waiting.js");

/** @import { Mode } from "../index.js" */
/** @import { Feed } from "./feed.js" */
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
 * @param {Mode} [ownMode] the old mode of a conversion
 */
async function explainFailure(error, source, path, mode, ownMode) {
	if (codeOf(error) === "ENOLCK") {
		const { feed } = /** @type {{feed?: Feed}} */ (error); // See Feed.annotate.
		return noLocksError(path, await feed?.askIfDraining());
	}
	const explained = /** @type {Error} */ (explain(error, path));
	if (codeOf(error) !== "ETIMEDOUT") return explained;
	const status = await source.quickStatus(path);
	if (!status) return explained;

	const obstacles = describeObstacles(status, mode, ownMode);
	const parts = obstacles.slice(0, maxNamedLocks);
	if (obstacles.length > parts.length) parts.push(`and ${obstacles.length - parts.length} more`);
	if (parts.length === 0 && status.waiters > 0) parts.push("other requests are waiting for it");
	return new LockTimeoutError([explained.message, ...parts].join("; "));
}

/**
 * @param {FileStatus} status
 * @param {Mode} mode
 * @param {Mode | undefined} ownMode
 */
function describeObstacles(status, mode, ownMode) {
	const own = status.held.find((lock) => lock.mode === ownMode && lock.pid === process.pid);
	const held = status.held.filter((lock) => lock !== own && !areCompatible(lock.mode, mode));
	const above = status.above.filter((lock) => !areCompatible(lock.mode, intents[mode]));
	const below = status.below.filter(
		(lock) => !areCompatible(mode, intents[lock.mode]) && !lock.path.endsWith(`/${queueName}`),
	);
	return [
		...held.map((lock) => describe("it", lock)),
		...above.map((lock) => describe(`the directory ${lock.path}`, lock)),
		...below.map((lock) => describe(lock.path, lock)),
	];
}

/**
 * @param {string} subject
 * @param {ListedLock} lock
 */
function describe(subject, { mode, host, pid, command }) {
	return `${subject} is held in ${mode.toUpperCase()} by ${host}:${pid}/${command}`;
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
