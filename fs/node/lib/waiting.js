// Signals, and timers that stay correct when the event loop is busy.
"use strict";

const { setMaxListeners } = require("node:events");
const timers = require("node:timers");
const { setTimeout: sleep } = require("node:timers/promises");

const { systemError } = require("./errors.js");

const maxDelay = 2 ** 31 - 1; // ms; the limit of setTimeout
const outagePause = 200; // ms between two attempts during an outage

// A daemon answers a try-lock within 5 s even in a partition, but not if it is frozen.
const maxTryLockTime = 10_000; // ms

// After a timeout, what was already done gets this long to be undone.
const maxCleanupTime = 250; // ms

/** Returns the time in milliseconds, on a monotonic clock that the package's threads follow. */
function now() {
	return Number(process.hrtime.bigint()) / 1e6;
}

/**
 * Calls `listener` when a signal aborts, and returns a function that stops listening.
 * @param {AbortSignal | undefined} signal
 * @param {() => void} listener
 */
function onAbort(signal, listener) {
	if (!signal) return () => {};
	if (signal.aborted) listener();
	setMaxListeners(0, signal); // One signal may cancel all requests of a server.
	signal.addEventListener("abort", listener);
	return () => signal.removeEventListener("abort", listener);
}

/**
 * Cancels the steps of one request. An AbortSignal would do, but its listeners cost tens of
 * microseconds each, which is a large part of an uncontended lock.
 */
class Cancellation {
	isCanceled = false;
	/** @type {unknown} */
	#reason;
	/** @type {Set<(reason: unknown) => void> | undefined} */
	#listeners;
	/** @type {AbortSignal | undefined} */
	#signal;

	/** The same as an AbortSignal, which is made only if somebody asks for it. */
	get signal() {
		if (!this.#signal) {
			const controller = new AbortController();
			this.#signal = controller.signal;
			this.onCancel((reason) => controller.abort(reason));
		}
		return this.#signal;
	}

	/** @param {unknown} reason */
	cancel(reason) {
		if (this.isCanceled) return;
		this.isCanceled = true;
		this.#reason = reason;
		for (const listener of this.#listeners ?? []) listener(reason);
	}

	/**
	 * Returns a function that stops listening.
	 * @param {(reason: unknown) => void} listener
	 */
	onCancel(listener) {
		this.#listeners ??= new Set();
		if (this.isCanceled) listener(this.#reason);
		else this.#listeners.add(listener);
		return () => this.#listeners?.delete(listener);
	}

	throwIfCanceled() {
		if (this.isCanceled) throw this.#reason;
	}

	/**
	 * Waits for a promise, or rejects once the request is canceled.
	 * @template T
	 * @param {Promise<T>} promise
	 * @returns {Promise<T>}
	 */
	race(promise) {
		return new Promise((resolve, reject) => {
			const stopListening = this.onCancel(reject);
			void promise.then(resolve, reject).then(stopListening);
		});
	}

	/**
	 * Sleeps, or rejects once the request is canceled.
	 * @param {number} ms
	 */
	async pause(ms) {
		let stopListening = () => {};
		await new Promise((resume) => {
			timers.setTimeout(resume, ms).unref();
			stopListening = this.onCancel(resume);
		});
		stopListening();
		this.throwIfCanceled();
	}
}

/** Tells a single waiter that something has happened since it last looked. */
class Flag {
	#isSet = false;
	#wake = () => {};

	set() {
		this.#isSet = true;
		this.#wake();
	}

	/** Waits until the flag is set, and clears it. */
	async take() {
		if (!this.#isSet) {
			await new Promise((/** @type {(result: void) => void} */ resume) => {
				this.#wake = resume;
			});
		}
		this.#isSet = false;
	}
}

/**
 * Sleeps, or rejects with the signal's reason.
 * @param {number} ms
 * @param {AbortSignal | undefined} signal
 */
function pause(ms, signal) {
	return sleep(ms, undefined, { signal }).catch(() => signal?.throwIfAborted());
}

/** @type {NodeJS.Timeout | undefined} */
let keepAliveTimer;
let keepAliveCount = 0;

/** Keeps the process alive until the returned function is called, which must happen only once. */
function keepAlive() {
	keepAliveCount++;
	if (keepAliveCount === 1) keepAliveTimer = timers.setInterval(() => {}, maxDelay);
	return allowExit;
}

function allowExit() {
	keepAliveCount--;
	if (keepAliveCount === 0) timers.clearInterval(keepAliveTimer);
}

/**
 * Calls `expire` after a request's timeout, and returns a function that cancels that.
 *
 * If the event loop was blocked, the timer runs before the answers that have arrived meanwhile. A
 * late timer therefore allows a few more turns of the loop, which is all that a free key needs.
 * @param {number} ms
 * @param {() => void} expire
 */
function startTimeout(ms, expire) {
	const turn = 10; // ms
	const dueAt = now() + ms;
	let extraTurns = 5;
	let timer = setTimeout(check, ms);

	function check() {
		const isLate = now() > dueAt + turn;
		if (isLate && extraTurns > 0) {
			extraTurns--;
			timer = setTimeout(check, turn);
		} else {
			expire();
		}
	}
	return () => clearTimeout(timer);
}

/**
 * Cancels a request after its timeout, and returns a function that stops the timer.
 * @param {number} timeout 0 for a call that waits for no holder
 * @param {Pick<Cancellation, "cancel">} stop
 */
function limitRequest(timeout, stop) {
	if (timeout === Infinity) return () => {};
	if (timeout === 0) return startTimeout(maxTryLockTime, () => stop.cancel(systemError("EIO", "")));
	return startTimeout(timeout, () => stop.cancel(systemError("ETIMEDOUT", "")));
}

/**
 * Returns the result of a promise, or undefined if it takes too long.
 * @template T
 * @param {number} ms
 * @param {Promise<T>} promise
 * @returns {Promise<T | undefined>}
 */
function within(ms, promise) {
	return new Promise((resolve, reject) => {
		const stopTimeout = startTimeout(ms, () => resolve(undefined));
		void promise.then(resolve, reject).then(stopTimeout);
	});
}

/**
 * The time until which locks are certain to be held. A frozen daemon reports no loss, although other
 * hosts get its locks, so this process has to notice the silence.
 *
 * If the process itself was stopped, it has not heard from a healthy daemon either. A ticking timer
 * tells the two apart: after a late tick, the daemon gets one more tick to answer.
 */
class Deadline {
	#expire;
	#time = -Infinity;
	#tick = 0;
	#mayGrantExtraTick = true;
	/** @type {NodeJS.Timeout | undefined} */
	#timer;

	/** @param {() => void} expire */
	constructor(expire) {
		this.#expire = expire;
	}

	get hasPassed() {
		return now() >= this.#time;
	}

	/**
	 * @param {number} time ignored if the deadline is later already
	 * @param {number} tick in ms; enough for a healthy daemon to answer
	 */
	extend(time, tick) {
		if (time <= this.#time) return;
		// Far from the deadline, the timer that is ticking will do.
		const canKeepTimer = this.#timer && tick === this.#tick && this.#time - now() > 2 * tick;
		this.#time = time;
		this.#tick = tick;
		this.#mayGrantExtraTick = true;
		if (!canKeepTimer && !this.hasPassed) this.#checkAfter(Math.min(tick, time - now()));
	}

	stop() {
		timers.clearTimeout(this.#timer);
		this.#timer = undefined;
	}

	/** @param {number} ms */
	#checkAfter(ms) {
		const dueAt = now() + ms;
		this.stop();
		this.#timer = timers.setTimeout(() => this.#check(dueAt), Math.max(ms, 1)).unref();
	}

	/** @param {number} dueAt */
	#check(dueAt) {
		const isLate = now() > dueAt + this.#tick;
		const left = this.#time - now();
		if (left < this.#tick && isLate && this.#mayGrantExtraTick) {
			this.#mayGrantExtraTick = false;
			this.#checkAfter(this.#tick);
		} else if (left > 0) {
			this.#checkAfter(Math.min(this.#tick, left));
		} else {
			// Answers that have already arrived are delivered before an immediate.
			timers.setImmediate(() => {
				if (this.hasPassed) this.#expire();
			});
		}
	}
}

module.exports = {
	Cancellation,
	Deadline,
	Flag,
	keepAlive,
	limitRequest,
	maxCleanupTime,
	maxDelay,
	now,
	onAbort,
	outagePause,
	pause,
	within,
};
