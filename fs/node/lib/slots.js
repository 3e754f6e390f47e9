// The classes for a counting semaphore that applications create; see semaphore.js.
"use strict";

const { inspect } = require("node:util");

const { inquire, runAndRelease, takeLocks } = require("./acquisition.js");
const { Directory } = require("./directory.js");
const { FakeDirectory } = require("./fake.js");
const { checkOptionNames, parseOptions, slotOptionNames, splitArguments } = require("./options.js");
const { Semaphore } = require("./semaphore.js");
const { maxSlots } = require("./slot-survey.js");

/** @import * as api from "../index.js" */

/** @implements {api.Slots} */
class Slots {
	#semaphore;

	/**
	 * @param {string | FakeDirectory} directory
	 * @param {number} count
	 * @param {api.SlotsOptions} options
	 */
	constructor(directory, count, options = {}) {
		checkOptionNames(options, ["lazy"]);
		if (!Number.isInteger(count) || count < 1 || count > maxSlots) {
			throw new RangeError(
				`the number of slots must be from 1 to ${maxSlots}, not ${inspect(count)}`,
			);
		}
		if (directory instanceof FakeDirectory) {
			this.#semaphore = new Semaphore(directory, count);
			return;
		}
		const source = new Directory(directory, {
			setting: `slots=${count}`,
			lazy: options.lazy ?? false,
		});
		this.#semaphore = new Semaphore(source, count);
	}

	/** @param {api.SlotOptions} options */
	async acquire(options = {}) {
		const request = parseOptions(options, slotOptionNames);
		request.isForSlot = true;
		request.invalidateOnError = options.invalidateOnError ?? false;
		const [lock] = await takeLocks(this.#semaphore, [this.#semaphore.path], request);
		return /** @type {typeof lock & {slot: number}} */ (lock);
	}

	/** @param {any[]} rest */
	async using(...rest) {
		const { options, work } = splitArguments(rest);
		return runAndRelease(await this.acquire(options), work);
	}

	status() {
		return inquire(this.#semaphore, this.#semaphore.path, (stop) => this.#semaphore.status(stop));
	}
}

/** @implements {api.FakeSlots} */
class FakeSlots extends Slots {
	#directory;

	/** @param {number} count */
	constructor(count) {
		const directory = new FakeDirectory({ path: "/slots", keepValues: true, slotCount: count });
		super(directory, count);
		this.#directory = directory;
	}

	/** @param {number} slot */
	revoke(slot) {
		this.#directory.revoke(`${this.#directory.path}/${slot}`);
	}
}

module.exports = { FakeSlots, Slots };
