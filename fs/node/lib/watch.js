// The iterators of watch and observe. Those for the same key share a Follower.
"use strict";

const { Follower } = require("./follower.js");
const { readLeader } = require("./status.js");
const { Cancellation, keepAlive, onAbort } = require("./waiting.js");

/** @import { Leader } from "../index.js" */
/** @import { LockSource } from "./types.js" */

/**
 * @template T
 * @typedef {object} Subject
 * @property {"watch" | "observe"} call
 * @property {(source: LockSource, path: string, stop: Cancellation) => Promise<T | null>} read
 * @property {(state: T) => string} fingerprint is the same for equal states
 * @property {(state: T) => T} copy lets each iterator's caller change its own result
 */

const endOfWatch = new Error("the watch has ended");

/** @type {Subject<Buffer>} */
const values = {
	call: "watch",
	read: (source, path, stop) => source.readValue(path, stop),
	fingerprint: (value) => value.toString("latin1"),
	copy: (value) => Buffer.from(value),
};

/** @type {Subject<Leader>} */
const leaders = {
	call: "observe",
	read: readLeader,
	fingerprint: ({ token, value }) => `${token} ${value.toString("latin1")}`,
	copy: (leader) => ({ ...leader, value: Buffer.from(leader.value) }),
};

/**
 * Yields each new state, and null for an outage, until the signal aborts.
 * @template T
 * @param {Subject<T>} subject
 * @param {LockSource} source
 * @param {string} path
 * @param {AbortSignal | undefined} signal
 * @returns {AsyncGenerator<T | null, void, undefined>}
 */
function follow(subject, source, path, signal) {
	const stop = new Cancellation();
	const end = () => stop.cancel(endOfWatch);

	async function* generate() {
		if (signal?.aborted) return;
		const stopListening = onAbort(signal, end);
		try {
			const follower = Follower.join(subject, source, path, stop);
			let last;
			for (;;) {
				// Only the wait keeps the process alive, so that an iterator that nobody reads does not.
				last = await follower.next(last, stop).finally(keepAlive());
				yield last.state === null ? null : subject.copy(last.state);
			}
		} catch (error) {
			if (error !== endOfWatch) throw error;
		} finally {
			stopListening();
			end();
		}
	}

	// A generator queues these calls behind a next() that is waiting, so they end that wait first.
	const states = generate();
	for (const name of /** @type {const} */ (["return", "throw"])) {
		const finish = states[name].bind(states);
		states[name] = (/** @type {any} */ result) => {
			end();
			return finish(result);
		};
	}
	return states;
}

module.exports = { follow, leaders, values };
