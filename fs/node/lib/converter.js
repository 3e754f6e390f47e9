// Asks the daemon to convert a lock. Node.js has no ioctl(2), so it opens an alias that names the
// lock by its feed and tag, and the feed reports the outcome.
"use strict";

const { codeOf, systemError, unsupported } = require("./errors.js");

/** @import { Lane } from "./threads.js" */
/** @import { ConversionRequest, ReportedConversion } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

class Converter {
	#path;
	#address;
	#lane;
	#lastId = 0;
	/** @type {((outcome: ReportedConversion) => void) | undefined} */
	#onOutcome;

	/**
	 * @param {string} path
	 * @param {string} address the options that name the lock's feed and tag
	 * @param {Lane} lane must run its calls in order
	 */
	constructor(path, address, lane) {
		this.#path = path;
		this.#address = address;
		this.#lane = lane;
	}

	get isWaiting() {
		return this.#onOutcome !== undefined;
	}

	/**
	 * Resolves once the conversion is granted. It may never settle if the lock is lost.
	 * @param {ConversionRequest} request
	 * @param {string} flags further options
	 * @param {Cancellation} [stop]
	 */
	async convert(request, flags, stop) {
		/** @type {Promise<ReportedConversion>} */
		const reported = new Promise((resolve) => {
			this.#onOutcome = resolve;
		});
		const sent = this.send(request, flags);
		// If this fails, the conversion or the lock has ended, and the feed says so.
		const stopListening = stop?.onCancel(() => this.#touch("nl,cancel").catch(() => {}));
		try {
			await sent;
			const outcome = await reported;
			if (outcome.errno !== 0) throw systemError(outcome.errno, this.#path);
			return outcome;
		} catch (error) {
			throw codeOf(error) === "EINVAL" ? unsupported("lock.convert") : error;
		} finally {
			this.#onOutcome = undefined;
			stopListening?.();
		}
	}

	/**
	 * Starts a conversion. Its flags apply once this resolves.
	 * @param {ConversionRequest} request
	 * @param {string} flags
	 */
	send({ mode, isTry, ttl }, flags) {
		this.#lastId++;
		let options = `${mode},convert=${this.#lastId}${flags}`;
		if (isTry) options += ",wait=0";
		if (ttl !== undefined) options += ttl < Infinity ? `,ttl=${Math.ceil(ttl)}ms` : ",ttl=forever";
		return this.#touch(options);
	}

	/**
	 * Reports whether the outcome was awaited, and not a repetition.
	 * @param {ReportedConversion} outcome
	 */
	receive(outcome) {
		if (!this.#onOutcome || outcome.id !== this.#lastId) return false;
		this.#onOutcome(outcome);
		this.#onOutcome = undefined;
		return true;
	}

	/** @param {string} options */
	#touch(options) {
		return this.#lane.run(["touch", `${this.#path}@${options}${this.#address}`]);
	}
}

module.exports = { Converter };
