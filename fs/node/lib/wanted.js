// The signal that tells a holder that its lock blocks a request: the blocking AST of OpenVMS.
"use strict";

const { LockError } = require("./errors.js");

/** @import { Grant } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

class Wanted {
	#grant;
	#interruption;
	#controller = new AbortController();

	/**
	 * @param {Grant} grant
	 * @param {Cancellation} interruption also aborts the signal, or a holder that waits for nothing
	 *   else would never hear of a loss
	 */
	constructor(grant, interruption) {
		this.#grant = grant;
		this.#interruption = interruption;
		interruption.onCancel((reason) => this.#controller.abort(reason));
		this.update();
	}

	get signal() {
		return this.#controller.signal;
	}

	update() {
		if (this.#interruption.isCanceled || this.#grant.isWanted === this.signal.aborted) return;
		if (this.#grant.isWanted) {
			this.#controller.abort(new LockError(`${this.#grant.path}: another request wants the lock`));
		} else {
			this.#controller = new AbortController(); // The lock was converted.
		}
	}
}

module.exports = { Wanted };
