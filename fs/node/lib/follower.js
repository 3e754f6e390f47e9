// Follows a key or a directory for any number of iterators: subscribes to its changes, and reads it
// after each one.
"use strict";

const { deadMounts } = require("./dead-mount.js");
const { explain, isOutage } = require("./errors.js");
const { Cancellation, Flag, limitRequest, outagePause } = require("./waiting.js");

/** @import { LockSource, Subscription } from "./types.js" */
/** @import { Subject } from "./watch.js" */

/**
 * @template T
 * @typedef {{state: T | null, fingerprint: string | null}} Reading null stands for an outage
 */

/**
 * @template T
 * @typedef {object} Wait
 * @property {Reading<T> | undefined} last what the iterator already has
 * @property {number} firstRead the number of the first read that is recent enough
 * @property {(reading: Reading<T>) => void} resolve
 */

/** @template T */
class Follower {
	#subject;
	#reader;
	#source;
	#path;
	#iteratorCount = 0;
	/** Canceled when the last iterator has left, or with an error for all of them. */
	#ended = new Cancellation();
	/** @type {Set<Wait<T>>} */
	#waits = new Set();
	#hasNewWait = new Flag();
	/** @type {Subscription | undefined} */
	#changes;
	/** @type {Reading<T> | undefined} */
	#latest;
	#readCount = 0;
	#isReading = false;

	/**
	 * Returns the follower that an iterator can use until `stop` is canceled.
	 * @template T
	 * @param {Subject<T>} subject
	 * @param {LockSource} source
	 * @param {string} path
	 * @param {Cancellation} stop
	 * @returns {Follower<T>}
	 */
	static join(subject, source, path, stop) {
		const id = `${subject.call} ${path}`;
		const follower = source.followers.get(id) ?? new Follower(subject, source, path);
		follower.#iteratorCount++;
		if (follower.#iteratorCount === 1) {
			source.followers.set(id, follower);
			follower.#ended.onCancel(() => source.followers.delete(id));
			follower.#run().catch((error) => follower.#ended.cancel(error));
		}
		stop.onCancel((reason) => {
			follower.#iteratorCount--;
			if (follower.#iteratorCount === 0) follower.#ended.cancel(reason);
		});
		return follower;
	}

	/**
	 * @param {Subject<T>} subject
	 * @param {LockSource} source
	 * @param {string} path
	 */
	constructor(subject, source, path) {
		this.#subject = subject;
		this.#reader = subject.newReader();
		this.#source = source.forWatch();
		this.#path = path;
	}

	/**
	 * Waits for a state that differs from an iterator's last one.
	 * @param {Reading<T> | undefined} last
	 * @param {Cancellation} stop
	 * @returns {Promise<Reading<T>>}
	 */
	async next(last, stop) {
		stop.throwIfCanceled();
		/** @type {Wait<T>} */
		const wait = { last, firstRead: 0, resolve: () => {} };
		if (!last || last !== this.#latest) {
			// What was read for the others may be older than a value that this caller has just set.
			wait.firstRead = this.#readCount + 1;
			this.#changes?.wake();
		}

		/** @type {(() => void)[]} */
		let cleanups = [];
		try {
			return await new Promise((resolve, reject) => {
				cleanups = [stop.onCancel(reject), this.#ended.onCancel(reject)];
				wait.resolve = resolve;
				this.#waits.add(wait);
				this.#hasNewWait.set();
			});
		} finally {
			this.#waits.delete(wait);
			for (const cleanup of cleanups) cleanup();
		}
	}

	async #run() {
		for (;;) {
			await this.#followUntilOutage();
			this.#reader.noteOutage?.();
			this.#publish(null);
			await this.#ended.pause(outagePause);
			// Further calls would pile up on a frozen daemon, so each attempt fails until it answers.
			while (this.#isReading) {
				this.#readCount++;
				this.#publish(null);
				await this.#ended.pause(outagePause);
			}
		}
	}

	async #followUntilOutage() {
		const stop = new Cancellation();
		const changes = this.#source.subscribe(this.#path, this.#subject.call, stop);
		const stopListening = this.#ended.onCancel((reason) => stop.cancel(reason));
		this.#changes = changes;
		try {
			for (;;) {
				while (this.#waits.size === 0) await stop.race(this.#hasNewWait.take());
				if (this.#reader.rest) await this.#reader.rest(stop);
				await stop.race(changes.next());
				this.#publish(await stop.race(this.#read(changes, stop)).finally(limitRequest(0, stop)));
			}
		} catch (error) {
			const explained = explain(error, this.#path);
			if (!isOutage(explained)) {
				throw this.#reader.explain?.(explained, this.#source.path) ?? explained;
			}
			deadMounts.noteFailure(explained);
		} finally {
			stopListening();
			stop.cancel(new Error("the subscription has ended"));
		}
	}

	/**
	 * @param {Subscription} changes
	 * @param {Cancellation} stop
	 */
	async #read(changes, stop) {
		this.#readCount++;
		this.#isReading = true;
		try {
			await changes.catchUp();
			// An outage need not make a read fail. Members step down before their lease has expired, and
			// this process may have been paused throughout.
			if (changes.takeJeopardy?.()) this.#reader.noteRisk?.();
			return await this.#reader.read(this.#source, this.#path, stop);
		} finally {
			this.#isReading = false;
		}
	}

	/** @param {T | null} state */
	#publish(state) {
		const fingerprint = state === null ? null : this.#subject.fingerprint(state);
		if (!this.#latest || fingerprint !== this.#latest.fingerprint) {
			this.#latest = { state, fingerprint };
		}
		for (const wait of this.#waits) {
			const isNews = wait.last?.fingerprint !== this.#latest.fingerprint;
			if (isNews && wait.firstRead <= this.#readCount) {
				this.#waits.delete(wait);
				wait.resolve(this.#latest);
			}
		}
	}
}

module.exports = { Follower };
