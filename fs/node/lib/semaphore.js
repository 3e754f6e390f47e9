// A semaphore is a directory, and slot k is an exclusive lock on the file DIR/k. The protocol is that
// of the Go package and of `lockfs run --slots`.
//
// A waiter first locks DIR/.queue, so only the head of that queue requests slots. It keeps the first
// one that is granted. Both locks start with a TTL, so that a stopped process soon lets others pass.
// The limit does not depend on the queue, because the slots' own locks enforce it.
"use strict";

const { clearTimeout, setTimeout } = require("node:timers");

const { codeOf, LostError, systemError } = require("./errors.js");
const { directoryLockOf, queueName } = require("./keys.js");
const { SlotLookout, stallTimesFor } = require("./slot-lookout.js");
const { SlotSearch } = require("./slot-search.js");
const { readHighestSlot, RecentSlots, slotsAmong, surveySlots } = require("./slot-survey.js");
const { SlotWorker } = require("./slot-worker.js");
const { publicStatus } = require("./status.js");
const { Cancellation, outagePause } = require("./waiting.js");

/** @import * as api from "../index.js" */
/** @import { Offer } from "./slot-lookout.js" */
/** @import { Survey } from "./slot-survey.js" */
/** @import { Grant, Grantor, LockSource, TaskRequest } from "./types.js" */

const provisionalTtl = 3000; // ms
const renewalInterval = provisionalTtl / 3;
const shrinkingInterval = 250; // ms between checks whether the holders of removed slots have finished

const resized = new Error("the number of usable slots has changed");
const waitIsOver = new Error("the queue or a slot was granted");

/** @type {Set<string>} */
const warnedDirectories = new Set();

/** @implements {Grantor} */
class Semaphore {
	#source;
	#count;
	#recentSlots = new RecentSlots();
	/** @type {WeakMap<Grant, Promise<void>>} the closes of locks on the queue */
	#departures = new WeakMap();

	/**
	 * @param {LockSource} source
	 * @param {number} count
	 */
	constructor(source, count) {
		this.path = source.path;
		this.canStall = source.canStall;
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
		if (this.#count > 1) return this.#takeSlot(options, stop);
		const worker = new SlotWorker(this.path, options.task);
		for (;;) {
			worker.noteRequest();
			try {
				const grant = await this.#takeSlot(options, stop);
				worker.noteGrant(grant);
				return grant;
			} catch (error) {
				// The stand-in refuses only real cycles.
				const mayBeFalse = codeOf(error) === "EDEADLK" && this.#source.canStall;
				if (!mayBeFalse || !worker.hasWaitedForOtherWorker()) throw error;
			}
		}
	}

	/**
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #takeSlot(options, stop) {
		this.#checkSize(await outlastOutage(() => this.#source.prepareSlots(), options, stop));
		const skipsQueue = options.timeout === 0 || this.#isLikeKey(options);
		const place = skipsQueue ? undefined : await this.#waitInQueue(options, stop);
		if (place?.slot) return place;
		try {
			// Somebody may change the number of slots during the wait.
			for (;;) {
				const survey = await outlastOutage(() => this.#survey(), options, stop);
				const grant = await this.#search(survey, place, options, stop);
				if (grant && (await this.#confirm(grant, survey, options, stop))) return grant;
			}
		} finally {
			if (place) await this.#leaveQueue(place);
		}
	}

	/**
	 * @param {Cancellation} stop
	 * @returns {Promise<api.Status>}
	 */
	async status(stop) {
		/** @param {string | number} name */
		const read = async (name) =>
			publicStatus(await this.#source.status(`${this.path}/${name}`, stop));
		const queue = await read(queueName);
		const holders = [];
		let searchers = queue.holders.length; // The head waits for every slot, but counts once.
		const numbers = slotsAmong(await this.#source.listNames(stop));
		const highest = (await readHighestSlot(this.#source, stop)) ?? Infinity;
		for (const slot of numbers.filter((number) => number <= highest)) {
			const status = await read(slot);
			holders.push(...status.holders);
			searchers = Math.max(searchers, status.waiters);
		}
		return { holders, waiters: queue.waiters + searchers };
	}

	/**
	 * The wait for a particular slot can be a deadlock only if there is no other. The queue is then
	 * left out, or two busy processes would seem to wait for each other.
	 * @param {TaskRequest} options
	 */
	#isLikeKey(options) {
		return options.detectDeadlocks && this.#count === 1;
	}

	async #survey() {
		const survey = await surveySlots(this.#source, this.#count);
		this.#checkSize(survey.size);
		return survey;
	}

	/** @param {number} size */
	#checkSize(size) {
		if (size === this.#count || warnedDirectories.has(this.path)) return;
		warnedDirectories.add(this.path);
		process.emitWarning(
			`lockfs: ${this.path} has ${size} slots, not ${this.#count}, so the lower number applies; ` +
				"change the program, or the attribute user.lockfs.slots",
		);
	}

	/**
	 * Returns the lock on the queue or, if the queue stalls, that of a slot.
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 * @returns {Promise<Grant>}
	 */
	#waitInQueue(options, stop) {
		if (!this.#source.canStall) return this.#lock(queueName, options, stop);
		return new Promise((resolve, reject) => {
			const wait = new Cancellation();
			/** @param {Grant | undefined} grant */
			const keepFirst = async (grant) => {
				if (!grant || wait.isCanceled) return grant?.close();
				resolve(grant);
				wait.cancel(waitIsOver);
			};

			let isTrying = false;
			/** @param {Offer} offer */
			const onOffer = (offer) => {
				if (isTrying) return;
				isTrying = true;
				void this.#takeOutOfTurn(offer, options, wait)
					.then(keepFirst)
					.catch(() => {}) // The request for the queue reports any lasting error.
					.then(() => (isTrying = false));
			};
			for (const stallTime of stallTimesFor(options.timeout)) {
				wait.onCancel(SlotLookout.join(this.#source, this.#count, stallTime, onOffer));
			}
			wait.onCancel(reject);
			wait.onCancel(stop.onCancel((reason) => wait.cancel(reason)));
			this.#lock(queueName, options, wait)
				.then(keepFirst)
				.catch((error) => wait.cancel(error));
		});
	}

	/**
	 * A second call only waits for the first.
	 * @param {Grant} place
	 */
	#leaveQueue(place) {
		const departure = this.#departures.get(place) ?? place.close();
		this.#departures.set(place, departure);
		return departure;
	}

	/**
	 * Takes a slot if it is free.
	 * @param {Offer} offer
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #takeOutOfTurn({ slot, survey, isHurried }, options, stop) {
		const locked = isHurried
			? await this.#lock(slot, { ...options, timeout: 0 }, stop)
			: await this.#convertFromNull(slot, options, stop);
		const grant = Object.assign(locked, { slot });
		return (await this.#confirm(grant, survey, options, stop)) ? grant : undefined;
	}

	/**
	 * Unlike a plain try-lock, this passes the requests of a head whose host is dead.
	 * @param {number} slot
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #convertFromNull(slot, options, stop) {
		const grant = await this.#lock(slot, { ...options, mode: "nl" }, stop);
		try {
			await grant.convert({ mode: "ex", isTry: true });
		} catch (error) {
			await grant.close();
			throw error;
		}
		return grant;
	}

	/**
	 * Takes a provisional lock on the queue or a slot.
	 * @param {string | number} name
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #lock(name, options, stop) {
		const request = { ...options, ttl: this.#source.canStall ? provisionalTtl : Infinity };
		if (name !== queueName) request.detectDeadlocks = this.#isLikeKey(options);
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
	 * Returns the provisional lock of a slot, or undefined if the survey has become outdated.
	 * @param {Survey} survey
	 * @param {Grant | undefined} place the lock on the queue
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #search(survey, place, options, stop) {
		const isTry = options.timeout === 0;
		if (isTry && survey.usable === 0) throw systemError("EAGAIN", this.path);

		const round = new Cancellation();
		const stopListening = stop.onCancel((reason) => round.cancel(reason));
		const renew = async () => {
			// Losing the place is harmless, because the requests for slots stay ahead of later ones.
			await place?.convert({ mode: "ex", ttl: provisionalTtl }).catch(() => {});
			if (await this.#isOutdated(survey)) round.cancel(resized);
			if (!round.isCanceled) renewal?.refresh();
		};
		const interval = survey.isShrinking ? shrinkingInterval : renewalInterval;
		const needsRenewal = this.#source.canStall && (place || survey.isShrinking);
		const renewal = needsRenewal ? setTimeout(renew, interval).unref() : undefined;

		const recentSlots = this.#recentSlots.listFree(survey);
		const mayReclaim = place?.isHeld && this.#source.canStall;
		const isReclaim = mayReclaim && this.#recentSlots.startReclaim(recentSlots[0], survey);
		if (isReclaim) this.#leaveQueue(place).catch(() => {}); // request awaits it too.

		const search = new SlotSearch({
			count: survey.usable,
			isTry,
			recentSlots,
			isBusy: (slot) => survey.held.has(slot),
			request: (slot) => this.#lock(slot, options, round),
		});
		try {
			return await search.run(round);
		} catch (error) {
			if (error !== resized) throw error;
			return undefined;
		} finally {
			if (isReclaim) this.#recentSlots.endReclaim();
			clearTimeout(renewal);
			stopListening();
		}
	}

	/** @param {Survey} survey */
	async #isOutdated(survey) {
		try {
			const { size, usable } = await this.#survey();
			return size !== survey.size || usable !== survey.usable;
		} catch {
			return survey.usable === 0; // Otherwise, the requests report any lasting error.
		}
	}

	/**
	 * Replaces a slot's provisional TTL. If it is too late for that, it releases the slot.
	 * @param {Grant & {slot: number}} grant
	 * @param {Survey} survey
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	async #confirm(grant, survey, options, stop) {
		try {
			const size = await outlastOutage(() => this.#source.slotCount(), options, stop);
			if (size === survey.size) {
				await grant.convert({ mode: "ex", ttl: options.ttl, confirmsSlot: true });
				this.#recentSlots.add(grant.slot);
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

/**
 * Repeats a read until the cluster is back, except for a try-lock.
 * @template T
 * @param {() => Promise<T>} read
 * @param {TaskRequest} options
 * @param {Cancellation} stop
 */
async function outlastOutage(read, options, stop) {
	for (;;) {
		try {
			return await stop.race(read());
		} catch (error) {
			if (codeOf(error) !== "EIO" || options.timeout === 0) throw error;
		}
		await stop.pause(outagePause);
	}
}

module.exports = { Semaphore };
