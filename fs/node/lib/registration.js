// Keeps a member listed. The checks and the renewals run on the event loop, so that a process that
// cannot serve drops off the list. None of their timers keeps the process alive.
"use strict";

const timers = require("node:timers");

const { deadMounts } = require("./dead-mount.js");
const { LockError } = require("./errors.js");
const { asyncDispose } = require("./lock.js");
const { checkDuration, checkOptionNames } = require("./options.js");
const { Cancellation, Flag, now, onAbort, outagePause, within } = require("./waiting.js");

/** @import * as api from "../index.js" */
/** @import { LockSource } from "./types.js" */

// Times are in ms.
const maxValueSize = 64 * 1024;
const defaultTTL = 10_000;
const maxRenewalPause = 1000; // lets a member return soon after an outage, or once its check passes
const leaveTimeout = 2000;

/** @implements {api.Registration} */
class Registration {
	#wasUnhealthy = false;
	#path;
	#member;
	#ttl;
	#closed = new Cancellation();
	#isRenewalDue = new Flag();
	/** @type {Error | null} */
	#checkError = null;
	/** @type {Error | null} */
	#error;
	#hasLeft;
	/** @type {Promise<void> | undefined} */
	#closing;

	/**
	 * @param {LockSource} source
	 * @param {string} path
	 * @param {string | Uint8Array} value
	 * @param {api.RegisterOptions} options
	 */
	constructor(source, path, value, options) {
		checkOptionNames(options, ["ttl", "check", "signal"]);
		const { ttl = defaultTTL, check, signal } = options;
		checkDuration("ttl", ttl, 1);
		if (check !== undefined && typeof check !== "function") {
			throw new TypeError("check must be a function");
		}
		const bytes = Buffer.from(value);
		if (bytes.length === 0) throw new RangeError("a member's value must not be empty");
		if (bytes.length > maxValueSize) throw new RangeError("a member's value must fit in 64 KiB");

		this.#path = path;
		this.#member = source.newMember(path, bytes);
		this.#ttl = ttl;
		this.#error = new LockError(`${path}: it has not been registered yet`);
		this.#hasLeft = this.#keepListed();
		this.#closed.onCancel(onAbort(signal, () => void this.close()));
		if (check)
			this.#repeatCheck(check).catch(() => {}); // It rejects at the close.
		else this.#isRenewalDue.set();
	}

	get error() {
		return this.#error;
	}

	close = () => {
		if (!this.#closing) {
			this.#error = new LockError(`${this.#path}: the registration was closed`);
			this.#closed.cancel(this.#error);
			this.#isRenewalDue.set();
			this.#closing = within(leaveTimeout, this.#hasLeft);
		}
		return this.#closing;
	};

	[asyncDispose]() {
		return this.close();
	}

	/** The time between two checks that pass. */
	get #interval() {
		return (this.#ttl === Infinity ? defaultTTL : this.#ttl) / 4;
	}

	/** @param {NonNullable<api.RegisterOptions["check"]>} check */
	async #repeatCheck(check) {
		await Promise.resolve(); // The check may refer to the result of register.
		let pause = 0;
		while (!this.#closed.isCanceled) {
			const startedAt = now();
			// So a member whose check hangs leaves one TTL after the last result.
			this.#checkError = await this.#runCheck(check, 4 * this.#interval - pause);
			this.#isRenewalDue.set();

			const interval = Math.min(this.#interval, this.#checkError ? maxRenewalPause : Infinity);
			pause = Math.max(startedAt + interval - now(), 0);
			await this.#closed.pause(pause);
		}
	}

	/**
	 * Returns why the check has failed, or null.
	 * @param {NonNullable<api.RegisterOptions["check"]>} check
	 * @param {number} timeout
	 */
	async #runCheck(check, timeout) {
		const stop = new Cancellation();
		const giveUp = () => stop.cancel(new LockError("it has not returned within the TTL"));
		const timer = timers.setTimeout(giveUp, timeout).unref();
		const stopListening = this.#closed.onCancel((reason) => stop.cancel(reason));
		try {
			const isHealthy = await stop.race(Promise.resolve(check({ signal: stop.signal })));
			return isHealthy ? null : new LockError(`${this.#path}: its check fails`);
		} catch (cause) {
			const reason = cause instanceof Error ? `: ${cause.message}` : "";
			return new LockError(`${this.#path}: its check fails${reason}`, { cause });
		} finally {
			timers.clearTimeout(timer);
			stopListening();
		}
	}

	async #keepListed() {
		await this.#isRenewalDue.take();
		while (!this.#closed.isCanceled) {
			const pause = await this.#renew();
			const timer = timers.setTimeout(() => this.#isRenewalDue.set(), pause).unref();
			await this.#isRenewalDue.take();
			timers.clearTimeout(timer);
		}
		await this.#member.leave();
	}

	/** Returns the time until the next renewal. */
	async #renew() {
		const checkError = this.#checkError;
		const pause = Math.min(this.#interval, maxRenewalPause);
		/** @type {Error | null} */
		let failure = null;
		try {
			await this.#member.renew({ isHealthy: !checkError, ttl: this.#ttl }, this.#closed);
		} catch (error) {
			failure = /** @type {Error} */ (error);
			deadMounts.noteFailure(error);
		}
		if (this.#closed.isCanceled) return pause;

		const previous = this.#error;
		this.#error = checkError ?? failure;
		if (checkError && !this.#wasUnhealthy) {
			process.emitWarning(`lockfs: a member is not listed: ${checkError.message}`);
		}
		this.#wasUnhealthy = Boolean(checkError);
		if (checkError || !failure) return pause;
		if (failure.message !== previous?.message) {
			process.emitWarning(`lockfs: cannot register a member; trying again: ${failure.message}`);
		}
		return Math.min(pause, outagePause);
	}
}

module.exports = { Registration };
