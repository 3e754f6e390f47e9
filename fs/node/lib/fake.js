// The in-memory directory behind FakeLocks.
"use strict";

const { systemError } = require("./errors.js");

/** @import { Grant, LockSource, RequestOptions } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @implements {LockSource} */
class FakeDirectory {
	path = "";
	/** @type {Map<string, Buffer>} */
	values = new Map();
	/** @type {Set<string>} */
	invalidPaths = new Set();
	/** @type {Map<string, FakeFile[]>} each key's holders, and then its waiters */
	#queues = new Map();
	#lastToken = 0n;
	#keepValues;

	/** @param {boolean} keepValues */
	constructor(keepValues) {
		this.#keepValues = keepValues;
	}

	start() {
		return undefined;
	}

	/**
	 * @param {string} path
	 * @param {RequestOptions} options
	 * @param {Cancellation} stop
	 * @returns {Promise<Grant>}
	 */
	request(path, options, stop) {
		return new Promise((resolve, reject) => {
			const file = new FakeFile(this, path, options);
			file.onGrant = () => resolve(file);
			this.#setQueue(path, [...this.#queueOf(path), file]);

			/** @param {unknown} reason */
			const withdraw = (reason) => {
				if (file.isGranted) return;
				this.remove(file);
				reject(reason);
			};
			if (options.timeout === 0) withdraw(systemError("EAGAIN", path));
			stop.onCancel(withdraw);
		});
	}

	/** @param {string} path */
	async isLocked(path) {
		return this.#queues.has(path);
	}

	/** @param {string} path */
	async readValue(path) {
		return Buffer.from(this.values.get(path) ?? "");
	}

	/** @param {string} path */
	revoke(path) {
		const holders = this.#queueOf(path).filter((file) => file.isGranted);
		if (holders.some((file) => !file.options.shared)) this.invalidPaths.add(path);
		for (const file of holders) file.lose();
	}

	/** @param {FakeFile} file */
	remove(file) {
		const others = this.#queueOf(file.path).filter((other) => other !== file);
		this.#setQueue(file.path, others);
	}

	/** @param {string} path */
	#queueOf(path) {
		return this.#queues.get(path) ?? [];
	}

	/**
	 * Replaces a key's queue, and grants the requests at its front.
	 * @param {string} path
	 * @param {FakeFile[]} queue
	 */
	#setQueue(path, queue) {
		const [first] = queue;
		if (!first) {
			this.#queues.delete(path);
			if (!this.#keepValues) {
				this.values.delete(path);
				this.invalidPaths.delete(path);
			}
			return;
		}
		this.#queues.set(path, queue);
		for (const file of queue) {
			const isCompatible = file.options.shared && first.options.shared;
			if (file !== first && !isCompatible) break;
			if (!file.isGranted) file.grant(++this.#lastToken);
		}
	}
}

/** @implements {Grant} */
class FakeFile {
	token = 0n;
	value = Buffer.alloc(0);
	isValid = true;
	isGranted = false;
	isLost = false;
	reasonToStepDown = "";
	onGrant = () => {};
	onChange = () => {};
	#directory;
	/** @type {NodeJS.Timeout | undefined} */
	#expiry;

	/**
	 * @param {FakeDirectory} directory
	 * @param {string} path
	 * @param {RequestOptions} options
	 */
	constructor(directory, path, options) {
		this.#directory = directory;
		this.path = path;
		this.options = options;
	}

	/** @param {bigint} token */
	grant(token) {
		this.isGranted = true;
		this.token = token;
		this.value = Buffer.from(this.#directory.values.get(this.path) ?? "");
		this.isValid = !this.#directory.invalidPaths.has(this.path);
		if (this.options.ttl < Infinity) {
			this.#expiry = setTimeout(() => this.lose(), this.options.ttl);
		}
		this.onGrant();
	}

	lose() {
		this.isLost = true;
		// As on a mount, a leader's successor waits for it, and the news does not arrive at once.
		if (!this.options.isLeader) void this.close();
		void Promise.resolve().then(() => this.onChange());
	}

	/** @param {Buffer} value */
	async commit(value) {
		this.#directory.values.set(this.path, Buffer.from(value));
		this.#directory.invalidPaths.delete(this.path);
	}

	async close() {
		clearTimeout(this.#expiry);
		this.#directory.remove(this);
	}
}

module.exports = { FakeDirectory };
