// The iterators of watch, observe and their plurals. Those for the same thing share a Follower.
"use strict";

const { Follower } = require("./follower.js");
const { unescapeBytes, unescapeField } = require("./lines.js");
const { ListCursor, Listing } = require("./listing.js");
const { readLeader } = require("./status.js");
const { Cancellation, keepAlive, onAbort } = require("./waiting.js");

/** @import { Leader } from "../index.js" */
/** @import { Cursor, ItemKind, KeyCall, ListSubject, LockSource, Subject } from "./types.js" */

const endOfWatch = new Error("the watch has ended");

/** @type {ItemKind<Buffer>} */
const valueKind = {
	parse: ({ data }) => unescapeBytes(data),
	isSame: (one, other) => one.equals(other),
	copy: copyBytes,
};

/** @type {ItemKind<Leader>} */
const leaderKind = {
	parse: ({ data, host, pid, token }) => ({
		value: unescapeBytes(data),
		host: unescapeField(host),
		pid: Number(pid ?? 0),
		token: BigInt(token ?? 0),
	}),
	isSame: (one, other) => one.token === other.token && one.value.equals(other.value),
	copy: ({ value, host, pid, token }) => ({ value: copyBytes(value), host, pid, token }),
};

const values = keySubject("watch", valueKind, (source, path, stop) => {
	return source.readLocalValue(path, stop);
});
const leaders = keySubject("observe", leaderKind, readLeader);
const allValues = listSubject("values", valueKind);
const members = listSubject("members", leaderKind);

/**
 * Is faster than Buffer.from, which counts in a large directory.
 * @param {Buffer} bytes
 */
function copyBytes(bytes) {
	const copy = Buffer.allocUnsafe(bytes.length);
	copy.set(bytes);
	return copy;
}

/**
 * @template T
 * @param {KeyCall} call
 * @param {ItemKind<T>} kind
 * @param {(source: LockSource, path: string, stop: Cancellation) => Promise<T | null>} read
 * @returns {Subject<T, T>}
 */
function keySubject(call, kind, read) {
	return {
		name: call,
		newReader: (source, path) => ({
			subscribe: (stop) => source.subscribe(path, call, stop),
			read: (stop) => read(source, path, stop),
		}),
		newCursor: () => newKeyCursor(kind),
	};
}

/**
 * @template T
 * @param {ItemKind<T>} kind
 * @returns {Cursor<T, T>}
 */
function newKeyCursor(kind) {
	/** @type {T | null | undefined} */
	let last;
	return {
		hasNews: (state) => (state && last ? !kind.isSame(state, last) : state !== last),
		take(state) {
			last = state;
			return state && kind.copy(state);
		},
	};
}

/**
 * @template T
 * @param {ListSubject} name
 * @param {ItemKind<T>} kind
 * @returns {Subject<Listing<T>, Map<string, T>>}
 */
function listSubject(name, kind) {
	return {
		name,
		newReader(source, _path, ended) {
			const listing = new Listing(kind);
			const stream = source.followList(name, listing, ended);
			return {
				subscribe(stop) {
					stream.resume(stop);
					return stream;
				},
				read: async () => (listing.hadOutage ? null : listing),
			};
		},
		newCursor: (stop) => new ListCursor(kind, stop),
	};
}

/**
 * Yields each new state, and null for an outage, until the signal aborts.
 * @template S, T
 * @param {Subject<S, T>} subject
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
			const cursor = subject.newCursor(stop);
			for (;;) {
				// Only the wait keeps the process alive, so that an iterator that nobody reads does not.
				yield await follower.next(cursor, stop).finally(keepAlive());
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
