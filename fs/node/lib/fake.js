// The in-memory directory behind FakeLocks and FakeSlots. It needs no timers but those of TTLs.
"use strict";

const { hostname } = require("node:os");
const { basename } = require("node:path");

const { systemError } = require("./errors.js");
const { FakeListStream } = require("./fake-list-stream.js");
const { FakeMember } = require("./fake-member.js");
const { FakeQueues } = require("./fake-queues.js");
const { directoryLockOf, isDirectoryLock } = require("./keys.js");
const { canWrite } = require("./modes.js");
const { Flag } = require("./waiting.js");

/** @import { Mode } from "../index.js" */
/** @import { Listing } from "./listing.js" */
/** @import { ConversionRequest, Grant, ListSubject, LockSource, TaskRequest } from "./types.js" */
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
	/** @type {Set<{noteChange(path: string): void}>} */
	#subscribers = new Set();

	/** @param {{path?: string, keepValues: boolean, slotCount?: number}} options */
	constructor({ path = "", keepValues, slotCount = 0 }) {
		this.path = path;
		this.queues = new FakeQueues(directoryLockOf(path));
		this.#keepValues = keepValues;
		this.#slotCount = slotCount;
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
		if (this.#isUnusedKey(path)) this.invalidPaths.add(path); // It has no history.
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

	/** @param {string} path */
	readLocalValue(path) {
		return this.readValue(path);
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
		const hasChanged = new Flag();
		hasChanged.set();
		/** @param {string} changedPath */
		const noteChange = (changedPath) => {
			if (changedPath === path) hasChanged.set();
		};
		this.#addSubscriber({ noteChange }, stop);
		return {
			next: () => hasChanged.take(),
			wake: () => hasChanged.set(),
			catchUp: async () => {},
		};
	}

	/**
	 * @param {ListSubject} subject
	 * @param {Listing<any>} listing
	 * @param {Cancellation} ended
	 */
	followList(subject, listing, ended) {
		const stream = new FakeListStream(this, subject, listing);
		this.#addSubscriber(stream, ended);
		return stream;
	}

	/**
	 * @param {string} path
	 * @param {Buffer} value
	 */
	newMember(path, value) {
		return new FakeMember(this, path, value);
	}

	/**
	 * Returns a file's member, or its holders except those in NL.
	 * @param {string} path
	 * @returns {(FakeFile | FakeMember)[]}
	 */
	holdersOf(path) {
		const member = this.queues.members.get(path);
		return member ? [member] : this.queues.filesOf(path).filter((file) => file.mode !== "nl");
	}

	/**
	 * Returns a file's member, or the holder that has set its value.
	 * @param {string} path
	 */
	authorOf(path) {
		if (this.invalidPaths.has(path)) return undefined;
		/** @param {FakeFile} file */
		const isAuthor = (file) => file.hasWritten && canWrite(file.mode) && !file.isLost;
		return this.queues.members.get(path) ?? this.queues.filesOf(path).find(isAuthor);
	}

	/** @param {string} path */
	revoke(path) {
		const holders = this.queues.filesOf(path).filter((file) => file.isHeld);
		for (const file of holders) file.markInvalid();
		for (const file of holders) file.noteLoss("it was revoked");
		void this.queues.members.get(path)?.leave();
	}

	/** @param {string} path */
	noteChange(path) {
		if (this.#isUnusedKey(path)) {
			this.values.delete(path);
			this.invalidPaths.delete(path);
		}
		for (const subscriber of this.#subscribers) subscriber.noteChange(path);
	}

	/**
	 * Erases the value that a leader has set.
	 * @param {string} path
	 */
	endTerm(path) {
		if (this.#keepValues) return;
		this.values.delete(path);
		this.invalidPaths.add(path);
	}

	/**
	 * Reports whether a key would have no file on a mount.
	 * @param {string} path
	 */
	#isUnusedKey(path) {
		if (this.#keepValues || isDirectoryLock(path)) return false;
		return this.queues.filesOf(path).length === 0 && !this.values.get(path)?.length;
	}

	/**
	 * @param {{noteChange(path: string): void}} subscriber
	 * @param {Cancellation} stop
	 */
	#addSubscriber(subscriber, stop) {
		this.#subscribers.add(subscriber);
		stop.onCancel(() => this.#subscribers.delete(subscriber));
	}

	/**
	 * Describes the holders of some files, for the status of `subject`.
	 * @param {string[]} paths
	 * @param {string} subject
	 */
	#list(paths, subject) {
		const holders = paths.flatMap((path) => this.holdersOf(path));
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
	reasonToStepDown = "";
	onChange = () => {};
	#directory;
	#hasTermValue = false;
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
		this.#endTerm();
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
		this.#hasTermValue = this.options.isLeader && value.length > 0;
		this.#directory.values.set(this.path, Buffer.from(value));
		this.#directory.invalidPaths.delete(this.path);
		this.#directory.noteChange(this.path);
	}

	async close({ isFinished } = { isFinished: true }) {
		if (!this.isHeld) return;
		if (this.options.invalidateOnError && !isFinished) this.markInvalid();
		this.#endTerm();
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
		if (!canWrite(mode)) this.#endTerm();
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

	#endTerm() {
		if (this.#hasTermValue) this.#directory.endTerm(this.path);
		this.#hasTermValue = false;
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
