// The calls that keep a thread to themselves: the reader of a feed, and the writer of its channel.
"use strict";

const { areDescriptorsPerThread, Lane, pools, ThreadError } = require("./threads.js");

/** @import { FeedReport, LoopCall } from "./types.js" */

/** @typedef {typeof pools.feeds} Pool */

/** Wakes and stops Loops. Its shared numbers are described in types.d.ts, under LoopState. */
class LoopControl {
	shouldStop = sharedNumber();
	wakeups = sharedNumber();
	/** @type {(() => void)[]} */
	stopListeners = [];

	wake() {
		Atomics.add(this.wakeups, 0, 1);
		Atomics.notify(this.wakeups, 0);
	}

	stop() {
		Atomics.store(this.shouldStop, 0, 1);
		this.wake();
		for (const listener of this.stopListeners) listener();
	}
}

/** A call that opens a file, and then occupies its thread until it fails or is told to stop. */
class Loop {
	isRunning = false;
	#pool;
	#control;
	#listener;
	#descriptors = new Int32Array(new SharedArrayBuffer(8)).fill(-1);
	/** @type {(result: void) => void} */
	#noteThreadFree = () => {};

	/**
	 * @param {Pool} pool
	 * @param {LoopControl} control
	 * @param {object} listener is called only after a successful start
	 * @param {(report: FeedReport) => void} [listener.onReport]
	 * @param {(error?: unknown) => void} listener.onEnd
	 */
	constructor(pool, control, listener) {
		this.#pool = pool;
		this.#control = control;
		this.#listener = listener;
		control.stopListeners.push(() => {
			if (this.isRunning) pool.lastLoopEnded = new Promise((end) => (this.#noteThreadFree = end));
		});
	}

	/**
	 * Resolves once the file is open.
	 * @param {LoopCall} call
	 */
	async start(...call) {
		try {
			await this.#submit(call);
		} catch (error) {
			if (!(error instanceof ThreadError)) throw error;
			await this.#pool.lastLoopEnded;
			await this.#submit(call);
		}
	}

	/** @param {LoopCall} call */
	#submit(call) {
		const { shouldStop, wakeups } = this.#control;
		return new Promise((resolve, reject) => {
			new Lane(this.#pool).submit({
				call: [...call, { shouldStop, wakeups, descriptors: this.#descriptors }],
				onReport: (report) => {
					if (this.isRunning) return this.#listener.onReport?.(report);
					this.isRunning = true;
					resolve(undefined);
				},
				resolve: () => this.#noteEnd(),
				reject: (error) => (this.isRunning ? this.#noteEnd(error) : reject(error)),
			});
		});
	}

	/** @param {unknown} [error] */
	#noteEnd(error) {
		this.isRunning = false;
		this.#listener.onEnd(error);
		this.#noteThreadFree();

		// A thread that was terminated has left its files open. An open feed would keep all locks.
		if (areDescriptorsPerThread) return;
		for (const fd of this.#descriptors) {
			if (fd >= 0) new Lane(pools.requests).run(["close", fd]).catch(() => {});
		}
	}
}

/** Returns a number that all threads can use through Atomics. */
function sharedNumber() {
	return new Int32Array(new SharedArrayBuffer(4));
}

module.exports = { Loop, LoopControl, sharedNumber };
