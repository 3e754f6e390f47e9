// Follows a key or a directory for any number of iterators: subscribes to its changes, and reads it
// after each one.
"use strict";

const { deadMounts } = require("./dead-mount.js");
const { explain, isOutage } = require("./errors.js");
const { Cancellation, Flag, limitRequest, outagePause } = require("./waiting.js");

/** @import { Cursor, LockSource, Subject, Subscription } from "./types.js" */

/**
 * @template S
 * @typedef {object} Wait
 * @property {Cursor<S, any>} cursor
 * @property {number} firstRead the number of the first read that is recent enough
 * @property {(result: any) => void} resolve
 */

/** @template S */
class Follower {
	#reader;
	#path;
	#iteratorCount = 0;
	/** Canceled when the last iterator has left, or with an error for all of them. */
	#ended = new Cancellation();
	/** @type {Set<Wait<S>>} */
	#waits = new Set();
	#hasNewWait = new Flag();
	/** @type {Subscription | undefined} */
	#changes;
	/** @type {S | null | undefined} null stands for an outage */
	#latest;
	#readCount = 0;
	#isReading = false;

	/**
	 * Returns the follower that an iterator can use until `stop` is canceled.
	 * @template S
	 * @param {Subject<S, unknown>} subject
	 * @param {LockSource} source
	 * @param {string} path
	 * @param {Cancellation} stop
	 * @returns {Follower<S>}
	 */
	static join(subject, source, path, stop) {
		const id = `${subject.name} ${path}`;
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
	 * @param {Subject<S, unknown>} subject
	 * @param {LockSource} source
	 * @param {string} path
	 */
	constructor(subject, source, path) {
		this.#reader = subject.newReader(source, path, this.#ended);
		this.#path = path;
	}

	/**
	 * Waits for a state that differs from an iterator's last one.
	 * @template T
	 * @param {Cursor<S, T>} cursor
	 * @param {Cancellation} stop
	 * @returns {Promise<T | null>}
	 */
	async next(cursor, stop) {
		stop.throwIfCanceled();
		/** @type {Wait<S>} */
		const wait = { cursor, firstRead: 0, resolve: () => {} };
		if (this.#latest === undefined || cursor.hasNews(this.#latest)) {
			// What was read for the others may be older than a value that this caller has just set.
			wait.firstRead = this.#readCount + 1;
			this.#changes?.wake();
		}

		/** @type {(() => void)[]} */
		let cleanups = [];
		try {
			return await new Promise((resolve, reject) => {
				wait.resolve = resolve;
				this.#waits.add(wait);
				// A cursor must not take another state once its iterator has ended.
				const leave = () => this.#waits.delete(wait);
				cleanups = [stop.onCancel(leave), stop.onCancel(reject), this.#ended.onCancel(reject)];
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
		const changes = this.#reader.subscribe(stop);
		const stopListening = this.#ended.onCancel((reason) => stop.cancel(reason));
		this.#changes = changes;
		try {
			for (;;) {
				while (this.#waits.size === 0) await stop.race(this.#hasNewWait.take());
				await stop.race(changes.next());
				this.#publish(await stop.race(this.#read(changes, stop)).finally(limitRequest(0, stop)));
			}
		} catch (error) {
			const explained = explain(error, this.#path);
			if (!isOutage(explained)) throw explained;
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
			return await this.#reader.read(stop);
		} finally {
			this.#isReading = false;
		}
	}

	/** @param {S | null} state */
	#publish(state) {
		this.#latest = state;
		for (const wait of this.#waits) {
			if (wait.firstRead <= this.#readCount && wait.cursor.hasNews(state)) {
				this.#waits.delete(wait);
				wait.resolve(wait.cursor.take(state));
			}
		}
	}
}

module.exports = { Follower };
