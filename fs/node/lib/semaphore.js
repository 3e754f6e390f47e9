// A semaphore is a directory, and slot k is an exclusive lock on the file DIR/k. The protocol is that
// of the Go package and of `lockfs run --slots`.
//
// A waiter first locks DIR/.queue, so only the head of that queue requests slots. It keeps the first
// one that is granted. Both locks start with a TTL, so that a stopped process soon lets others pass.
// The limit does not depend on the queue, because the slots' own locks enforce it.
"use strict";

const { clearTimeout, setTimeout } = require("node:timers");

const { codeOf, LostError } = require("./errors.js");
const { directoryLockOf, queueName } = require("./keys.js");
const { SlotSearch } = require("./slot-search.js");
const { Cancellation, outagePause } = require("./waiting.js");

/** @import { Grant, Grantor, LockSource, TaskRequest } from "./types.js" */

const provisionalTtl = 3000; // ms
const renewalInterval = provisionalTtl / 3;

/** @type {Set<string>} */
const warnedDirectories = new Set();

/** @implements {Grantor} */
class Semaphore {
	#source;
	#count;
	/** @type {Map<number, Grant>} the last lock that this object has had on each slot */
	#lastGrants = new Map();

	/**
	 * @param {LockSource} source
	 * @param {number} count
	 */
	constructor(source, count) {
		this.path = source.path;
		this.#source = source;
		this.#count = count;
	}

	start() {
		return this.#source.start();
	}

	quickStatus() {
		return this.#source.quickStatus(directoryLockOf(this.path));
	}

	/**
	 * @param {string} _path of the directory
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async request(_path, options, stop) {
		const firstCount = await this.#readCount(options, stop);
		const place = options.timeout === 0 ? undefined : await this.#lock(queueName, options, stop);
		try {
			// Somebody may change the number of slots during the wait.
			for (let count = firstCount; ; count = await this.#readCount(options, stop)) {
				const grant = await this.#search(count, place, options, stop);
				if (grant && (await this.#confirm(grant, count, options, stop))) return grant;
			}
		} finally {
			await place?.close();
		}
	}

	/**
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #readCount(options, stop) {
		for (;;) {
			try {
				return await stop.race(this.#usableCount());
			} catch (error) {
				if (codeOf(error) !== "EIO" || options.timeout === 0) throw error;
			}
			await stop.pause(outagePause);
		}
	}

	/** The lower number breaks neither limit, and lets a deployment change them one at a time. */
	async #usableCount() {
		const stored = await this.#source.slotCount();
		if (stored !== this.#count && !warnedDirectories.has(this.path)) {
			warnedDirectories.add(this.path);
			process.emitWarning(
				`lockfs: ${this.path} has ${stored} slots, not ${this.#count}, so the lower number applies; ` +
					"change the program, or the attribute user.lockfs.slots",
			);
		}
		return Math.min(stored, this.#count);
	}

	/**
	 * Takes a provisional lock on the queue or a slot.
	 * @param {string | number} name
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #lock(name, options, stop) {
		const request = { ...options, ttl: this.#source.canStall ? provisionalTtl : Infinity };
		if (name !== queueName) request.detectDeadlocks = false; // Any slot will do.
		for (;;) {
			stop.throwIfCanceled();
			try {
				return await this.#source.request(`${this.path}/${name}`, request, stop);
			} catch (error) {
				if (!(error instanceof LostError)) throw error; // It expired before we heard of it.
			}
		}
	}

	/**
	 * Returns the provisional lock of a slot, or undefined if the number of slots has changed.
	 * @param {number} count
	 * @param {Grant | undefined} place the lock on the queue
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #search(count, place, options, stop) {
		const round = new Cancellation();
		const resized = new Error("the number of slots has changed");
		const stopListening = stop.onCancel((reason) => round.cancel(reason));
		const renew = async () => {
			// Losing the place is harmless, because the requests for slots stay ahead of later ones.
			await place?.convert({ mode: "ex", ttl: provisionalTtl }).catch(() => {});
			if ((await this.#usableCount().catch(() => count)) !== count) round.cancel(resized);
			if (!round.isCanceled) renewal?.refresh();
		};
		const renewal = this.#source.canStall ? setTimeout(renew, renewalInterval).unref() : undefined;

		const search = new SlotSearch({
			count,
			isTry: options.timeout === 0,
			isBusy: (slot) => this.#lastGrants.get(slot)?.isHeld ?? false,
			request: (slot) => this.#lock(slot, options, round),
		});
		try {
			return await search.run(round);
		} catch (error) {
			if (error !== resized) throw error;
			return undefined;
		} finally {
			clearTimeout(renewal);
			stopListening();
		}
	}

	/**
	 * Replaces a slot's provisional TTL. If it is too late for that, it releases the slot.
	 * @param {Grant & {slot: number}} grant
	 * @param {number} count
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #confirm(grant, count, options, stop) {
		try {
			if ((await this.#readCount(options, stop)) === count) {
				await grant.convert({ mode: "ex", ttl: options.ttl });
				this.#lastGrants.set(grant.slot, grant);
				return true;
			}
		} catch (error) {
			await grant.close();
			if (!grant.isLost) throw error;
			if (options.ttl < provisionalTtl) throw new LostError(`${grant.path}: the TTL was too short`);
			return false;
		}
		await grant.close();
		return false;
	}
}

module.exports = { Semaphore };
