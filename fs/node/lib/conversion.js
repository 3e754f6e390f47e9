// One call of lock.convert. Unless it succeeds, the application keeps the old mode or hears of a loss.
//
// The daemon decides whether a cancellation came in time. If it does not answer, the call fails all
// the same, and a grant that arrives later is undone.
"use strict";

const { covers } = require("./modes.js");
const { Cancellation, limitRequest, maxCleanupTime, onAbort, within } = require("./waiting.js");

/** @import { Mode } from "../index.js" */
/** @import { Grant } from "./types.js" */

class Conversion {
	#stop = new Cancellation();
	#grant;
	#mode;
	#timeout;
	#signal;
	/** @type {Mode | undefined} set once the daemon has been asked */
	#oldMode;
	#hasGivenUp = false;

	/**
	 * @param {Grant} grant
	 * @param {{mode: Mode, timeout: number, signal: AbortSignal | undefined}} options
	 */
	constructor(grant, { mode, timeout, signal }) {
		this.#grant = grant;
		this.#mode = mode;
		this.#timeout = timeout;
		this.#signal = signal;
	}

	/** @param {unknown} reason */
	cancel(reason) {
		const isWeakening = this.#oldMode && covers(this.#oldMode, this.#mode);
		if (!isWeakening) this.#stop.cancel(reason); // That waits for nobody, and cannot be undone.
	}

	/** Converts the lock, which must not be used otherwise until this has ended. */
	async run() {
		this.#stop.throwIfCanceled();
		const oldMode = this.#grant.mode;
		this.#oldMode = oldMode;
		try {
			await this.#grant.convert({ mode: this.#mode, isTry: this.#timeout === 0 }, this.#stop);
			if (this.#hasGivenUp) this.#stop.throwIfCanceled();
		} catch (error) {
			if (this.#grant.mode !== oldMode) await this.#undo(oldMode);
			throw error;
		}
	}

	/**
	 * Waits for the end of run, but not for long after a cancellation.
	 * @param {Promise<void>} running
	 */
	async awaitOutcome(running) {
		const stopTimeout = limitRequest(this.#timeout, this);
		const stopListening = onAbort(this.#signal, () => this.cancel(this.#signal?.reason));
		try {
			await this.#stop.race(running);
		} catch (error) {
			const outcomes = await within(maxCleanupTime, Promise.allSettled([running]));
			if (!outcomes) this.#giveUp();
			if (outcomes?.[0].status !== "fulfilled") throw error;
		} finally {
			stopTimeout();
			stopListening();
		}
	}

	#giveUp() {
		this.#hasGivenUp = true;
		// Between CW and PR, a late grant would admit holders that the old mode excludes.
		if (this.#oldMode && !covers(this.#mode, this.#oldMode)) {
			this.#grant.noteLoss("its conversion may have been granted");
		}
	}

	/** @param {Mode} oldMode */
	async #undo(oldMode) {
		if (covers(this.#grant.mode, oldMode)) {
			await this.#grant.convert({ mode: oldMode }).catch(() => this.#grant.noteLoss());
		} else {
			this.#grant.noteLoss("its conversion was canceled too late");
		}
	}
}

module.exports = { Conversion };
