// The iterators of watch, observe and their plurals. Those for the same thing share a Follower.
"use strict";

const { Follower } = require("./follower.js");
const { MembersReader, ValuesReader } = require("./listing.js");
const { readLeader } = require("./status.js");
const { Cancellation, keepAlive, onAbort } = require("./waiting.js");

/** @import { Leader } from "../index.js" */
/** @import { FollowCall, LockSource, StateReader } from "./types.js" */

/**
 * @template T
 * @typedef {object} Subject
 * @property {FollowCall} call
 * @property {() => StateReader<T>} newReader
 * @property {(state: T) => string} fingerprint is the same for equal states
 * @property {(state: T) => T} copy lets each iterator's caller change its own result
 */

const endOfWatch = new Error("the watch has ended");

/** @type {Subject<Buffer>} */
const values = {
	call: "watch",
	newReader: () => ({ read: (source, path, stop) => source.readValue(path, stop) }),
	fingerprint: (value) => value.toString("latin1"),
	copy: (value) => Buffer.from(value),
};

/** @type {Subject<Leader>} */
const leaders = {
	call: "observe",
	newReader: () => ({ read: readLeader }),
	fingerprint: ({ token, value }) => `${token} ${value.toString("latin1")}`,
	copy: (leader) => ({ ...leader, value: Buffer.from(leader.value) }),
};

const allValues = pluralOf(values, "watchAll", () => new ValuesReader());
const members = pluralOf(leaders, "observeAll", () => new MembersReader());

/**
 * Returns the subject for all keys of a directory.
 * @template T
 * @param {Subject<T>} single
 * @param {FollowCall} call
 * @param {() => StateReader<Map<string, T>>} newReader
 * @returns {Subject<Map<string, T>>}
 */
function pluralOf(single, call, newReader) {
	/** @type {WeakMap<Map<string, T>, string>} An unchanged directory gives the same Map. */
	const fingerprints = new WeakMap();

	/** @param {Map<string, T>} items */
	function fingerprint(items) {
		let text = fingerprints.get(items);
		if (text === undefined) {
			const lines = Array.from(items, ([key, item]) => {
				return JSON.stringify([key, single.fingerprint(item)]);
			});
			text = lines.sort().join();
			fingerprints.set(items, text);
		}
		return text;
	}

	/** @param {Map<string, T>} items */
	function copy(items) {
		return new Map(Array.from(items, ([key, item]) => [key, single.copy(item)]));
	}
	return { call, newReader, fingerprint, copy };
}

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

module.exports = { allValues, follow, leaders, members, values };
