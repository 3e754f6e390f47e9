// Follows a key's value or its leader: subscribes to the key's changes, and reads it after each one.
"use strict";

const { explain, isOutage } = require("./errors.js");
const { readLeader } = require("./status.js");
const {
	Cancellation,
	keepAlive,
	limitRequest,
	onAbort,
	outagePause,
	pause,
} = require("./waiting.js");

/** @import { Leader } from "../index.js" */
/** @import { LockSource } from "./types.js" */

/**
 * @template T
 * @typedef {object} Subject
 * @property {"watch" | "observe"} call
 * @property {(source: LockSource, path: string, stop: Cancellation) => Promise<T | null>} read
 * @property {(state: T) => string} fingerprint is the same for equal states
 */

/** @type {Subject<Buffer>} */
const values = {
	call: "watch",
	read: (source, path, stop) => source.readValue(path, stop),
	fingerprint: (value) => value.toString("latin1"),
};

/** @type {Subject<Leader>} */
const leaders = {
	call: "observe",
	read: readLeader,
	fingerprint: ({ token, value }) => `${token} ${value.toString("latin1")}`,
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
async function* follow(subject, source, path, signal) {
	let last;
	while (!signal?.aborted) {
		for await (const state of followUntilOutage(subject, source, path, signal)) {
			const fingerprint = state === null ? null : subject.fingerprint(state);
			if (fingerprint !== last) yield state;
			last = fingerprint;
		}
	}
}

/**
 * Yields the state after each change. At an outage, it yields null, and ends when it is time for
 * another attempt.
 * @template T
 * @param {Subject<T>} subject
 * @param {LockSource} source
 * @param {string} path
 * @param {AbortSignal | undefined} signal
 * @returns {AsyncGenerator<T | null, void, undefined>}
 */
async function* followUntilOutage(subject, source, path, signal) {
	const stop = new Cancellation();
	const stopListening = onAbort(signal, () => stop.cancel(signal?.reason));
	const changes = source.subscribe(path, subject.call, stop);
	let reading;
	try {
		for (;;) {
			await whileAlive(stop.race(changes.next()));
			reading = changes.catchUp().then(() => subject.read(source, path, stop));
			yield await stop.race(reading).finally(limitRequest(0, stop));
		}
	} catch (error) {
		if (signal?.aborted) return;
		const explained = explain(error, path);
		if (!isOutage(explained)) throw explained;
	} finally {
		stopListening();
		stop.cancel(new Error("the watch has ended"));
	}
	yield null;
	await awaitNextAttempt(reading, signal);
}

/**
 * Waits for the last call to end, because further ones would pile up on a frozen daemon.
 * @param {Promise<unknown> | undefined} reading
 * @param {AbortSignal | undefined} signal
 */
async function awaitNextAttempt(reading, signal) {
	let stopListening = () => {};
	const isTime = new Promise((/** @type {(result: void) => void} */ resume) => {
		stopListening = onAbort(signal, resume);
		void Promise.allSettled([reading, pause(outagePause, signal)]).then(() => resume());
	});
	await whileAlive(isTime);
	stopListening();
}

/**
 * Keeps the process alive during one wait, so that an iterator that nobody reads does not.
 * @param {Promise<void>} wait
 */
function whileAlive(wait) {
	return wait.finally(keepAlive());
}

module.exports = { follow, leaders, values };
