// The in-memory directory behind FakeLocks and FakeSlots. It needs no timers but those of TTLs.
"use strict";

const { hostname } = require("node:os");
const { basename } = require("node:path");

const { systemError } = require("./errors.js");
const { FakeQueues } = require("./fake-queues.js");
const { directoryLockOf, isDirectoryLock } = require("./keys.js");
const { escapeField } = require("./lines.js");
const { canWrite } = require("./modes.js");
const { Flag } = require("./waiting.js");

/** @import { Mode } from "../index.js" */
/** @import { ConversionRequest, Grant, LockSource, TaskRequest } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @implements {LockSource} */
class FakeDirectory {
	canStall = false;
	/** @type {LockSource["followers"]} */
	followers = new Map();
	/** @type {Map<string, Buffer>} */
	values = new Map();
	/** @type {Set<string>} */
	invalidPaths = new Set();
	lastToken = 0n;
	#keepValues;
	#slotCount;
	/** @type {Set<{path: string, hasChanged: Flag}>} */
	#subscribers = new Set();

	/** @param {{path?: string, keepValues: boolean, slotCount?: number}} options */
	constructor({ path = "", keepValues, slotCount = 0 }) {
		this.path = path;
		this.queues = new FakeQueues(directoryLockOf(path));
		this.#keepValues = keepValues;
		this.#slotCount = slotCount;
	}

	forWatch() {
		return this;
	}

	start() {
		return undefined;
	}

	/**
	 * @param {string} path
	 * @param {TaskRequest} options
	 * @param {Cancellation} stop
	 */
	request(path, options, stop) {
		const { mode, timeout, ttl } = options;
		return new FakeFile(this, path, options).convert({ mode, ttl, isTry: timeout === 0 }, stop);
	}

	/** @param {string} path */
	async isLocked(path) {
		return this.#list([path], path).length > 0;
	}

	/** @param {string} path */
	async readValue(path) {
		return Buffer.from(this.values.get(path) ?? "");
	}

	async readListing() {
		const listed = [...this.values].filter(([path, value]) => {
			return value.length > 0 && !isDirectoryLock(path);
		});
		return listed.map(([path, value]) => this.#describeValue(path, value)).join("");
	}

	/** @param {string} path */
	async status(path) {
		const related = this.#list(this.queues.relatedPaths(path), path);
		return {
			isValid: !this.invalidPaths.has(path),
			waiters: this.queues.filesOf(path).filter((file) => file.pending).length,
			held: this.#list([path], path),
			above: isDirectoryLock(path) ? [] : related,
			below: isDirectoryLock(path) ? related : [],
		};
	}

	/** @param {string} path */
	quickStatus(path) {
		return this.status(path);
	}

	async prepareSlots() {
		return this.#slotCount;
	}

	async slotCount() {
		return this.#slotCount;
	}

	async readSlots() {
		return { size: this.#slotCount, heldNames: await this.listNames() };
	}

	/** Only the files that are held count. */
	async listNames() {
		const { below } = await this.status(directoryLockOf(this.path));
		return below.map(({ path }) => basename(path));
	}

	/**
	 * @param {string} path
	 * @param {string} _call
	 * @param {Cancellation} stop
	 */
	subscribe(path, _call, stop) {
		const subscriber = { path, hasChanged: new Flag() };
		subscriber.hasChanged.set();
		this.#subscribers.add(subscriber);
		stop.onCancel(() => this.#subscribers.delete(subscriber));
		return {
			next: () => subscriber.hasChanged.take(),
			wake: () => subscriber.hasChanged.set(),
			catchUp: async () => {},
		};
	}

	/** @param {string} path */
	revoke(path) {
		const holders = this.queues.filesOf(path).filter((file) => file.isHeld);
		for (const file of holders) file.markInvalid();
		for (const file of holders) file.noteLoss("it was revoked");
	}

	/** @param {string} path */
	noteChange(path) {
		const isEphemeral = !this.#keepValues && !isDirectoryLock(path);
		if (isEphemeral && this.queues.filesOf(path).length === 0) {
			this.values.delete(path);
			this.invalidPaths.delete(path);
		}
		for (const subscriber of this.#subscribers) {
			if (subscriber.path === path || isDirectoryLock(subscriber.path)) subscriber.hasChanged.set();
		}
	}

	/**
	 * @param {string} path
	 * @param {Buffer} value
	 */
	#describeValue(path, value) {
		const writer = this.queues.filesOf(path).find((file) => {
			return file.hasWritten && canWrite(file.mode) && !file.isLost;
		});
		let line = `value name=${basename(path)}`;
		if (writer && !this.invalidPaths.has(path)) {
			const host = escapeField(Buffer.from(hostname()));
			line += ` host=${host} pid=${process.pid} token=${writer.token}`;
		}
		return `${line} data=${escapeField(value)}\n`;
	}

	/**
	 * Describes the holders of some files, for the status of `subject`.
	 * @param {string[]} paths
	 * @param {string} subject
	 */
	#list(paths, subject) {
		const files = paths.flatMap((path) => this.queues.filesOf(path));
		const holders = files.filter((file) => file.mode !== "nl");
		const self = { host: hostname(), pid: process.pid, command: basename(process.title) };
		return holders.map(({ path, mode, token, since, hasWritten }) => {
			return { ...self, path: path === subject ? "" : path, mode, token, since, hasWritten };
		});
	}
}

/**
 * A request, and then its lock. The request is treated as a conversion from NL.
 * @implements {Grant}
 */
class FakeFile {
	/** @type {Mode} */
	mode = "nl";
	/** @type {{mode: Mode, grant: () => void, refuse: (reason: unknown) => void} | undefined} */
	pending;
	arrival = 0;
	place = 0; // of a conversion among the waiting ones
	token = 0n;
	since = new Date();
	value = Buffer.alloc(0);
	hasWritten = false;
	isValid = true;
	isHeld = false;
	isLost = false;
	lossCause = "";
	isWanted = false;
	marksOnClose = false;
	reasonToStepDown = "";
	onChange = () => {};
	#directory;
	/** @type {NodeJS.Timeout | undefined} */
	#expiry;

	/**
	 * @param {FakeDirectory} directory
	 * @param {string} path
	 * @param {TaskRequest} options
	 */
	constructor(directory, path, options) {
		this.#directory = directory;
		this.path = path;
		this.options = options;
	}

	requireCurrent() {}

	/**
	 * @param {ConversionRequest} request
	 * @param {Cancellation} [stop]
	 * @returns {Promise<Grant>}
	 */
	convert({ mode, isTry = false, ttl }, stop) {
		return new Promise((resolve, reject) => {
			if (this.isLost) throw systemError("EIO", this.path);
			const pending = {
				mode,
				grant: () => {
					this.#grant(mode, ttl);
					resolve(this);
				},
				refuse: (/** @type {unknown} */ reason) => {
					if (this.pending !== pending) return;
					this.pending = undefined;
					this.#update();
					reject(reason);
				},
			};
			this.pending = pending;
			const refusal = this.#directory.queues.enter(this, isTry);
			if (refusal) pending.refuse(systemError(refusal, this.path));
			stop?.onCancel(pending.refuse);
		});
	}

	noteBlocking() {
		if (this.isWanted) return;
		this.isWanted = true;
		this.#announce();
	}

	noteLoss(cause = "") {
		this.lossCause ||= cause;
		this.isLost = true;
		this.pending?.refuse(systemError("EIO", this.path));
		// As on a mount, a leader's successor waits for it. That is left out for a leader with a TTL,
		// because a test may keep it running until its successor has been elected.
		const isAwaited = this.options.isLeader && this.options.ttl === Infinity;
		if (!isAwaited) void this.close({ isFinished: false });
		this.#directory.noteChange(this.path);
		this.#announce();
	}

	markInvalid() {
		if (canWrite(this.mode)) this.#directory.invalidPaths.add(this.path);
	}

	/** @param {Buffer} value */
	async commit(value) {
		this.hasWritten = true;
		this.#directory.values.set(this.path, Buffer.from(value));
		this.#directory.invalidPaths.delete(this.path);
		this.#directory.noteChange(this.path);
	}

	async close({ isFinished } = { isFinished: true }) {
		if (!this.isHeld) return;
		if (this.marksOnClose && !isFinished) this.markInvalid();
		clearTimeout(this.#expiry);
		this.isHeld = false;
		this.#update();
	}

	/**
	 * @param {Mode} mode
	 * @param {number | undefined} ttl
	 */
	#grant(mode, ttl) {
		if (!this.isHeld || (canWrite(mode) && !canWrite(this.mode))) {
			this.token = ++this.#directory.lastToken;
			this.since = new Date();
			this.hasWritten = false;
		}
		this.pending = undefined;
		this.mode = mode;
		this.isHeld = true;
		this.isWanted = false;
		this.value = Buffer.from(mode === "nl" ? "" : (this.#directory.values.get(this.path) ?? ""));
		this.isValid = !this.#directory.invalidPaths.has(this.path);
		if (ttl !== undefined) {
			clearTimeout(this.#expiry);
			if (ttl < Infinity) this.#expiry = setTimeout(() => this.noteLoss("its TTL expired"), ttl);
		}
		this.#directory.noteChange(this.path);
	}

	#update() {
		this.#directory.queues.update(this);
		this.#directory.noteChange(this.path);
	}

	/** As on a mount, news does not arrive at once. */
	#announce() {
		void Promise.resolve().then(() => this.onChange());
	}
}

module.exports = { FakeDirectory, FakeFile };
