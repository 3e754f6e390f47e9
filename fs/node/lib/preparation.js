// Creates a directory of keys or slots, and finds its mount.
"use strict";

const fs = require("node:fs");
const { basename, dirname } = require("node:path");
const { setTimeout } = require("node:timers");
const { compileFunction } = require("node:vm");

const {
	codeOf,
	directoryErrors,
	DisconnectedError,
	explain,
	NotMountedError,
	semaphoreErrors,
	UnsupportedError,
} = require("./errors.js");
const { Feed } = require("./feed.js");
const { Mount } = require("./mount.js");
const { askIfDrainingSync, noLocksError, permissionError } = require("./refusals.js");
const { prepareSource } = require("./thread-source.js");
const { Lane, pools, ThreadError } = require("./threads.js");

/** @import { Prepared } from "./types.js" */

const sharingTime = 1000; // ms

const directoryDenied = "this user cannot create or write the directory";

/** Until a directory is prepared, its mount is unknown. */
const preparations = new Lane(pools.requests, { maxThreads: 8, jobsPerThread: 1 });

/** @type {Map<string, Preparation>} */
const recentPreparations = new Map();

/** @type {((path: string, setting: string) => Prepared) | undefined} */
let prepareHere;

class Preparation {
	/** @type {Mount | undefined} set while the directory counts as prepared */
	mount;
	/** @type {Mount | undefined} where the directory was last found to belong, even if it is missing */
	lastMount;
	slotCount = 0;
	#setting;
	/** @type {Promise<Mount> | undefined} */
	#preparing;
	/** @type {Promise<Mount> | undefined} */
	#finding;

	/**
	 * Lets the lazy objects that a server makes for each request share their work.
	 * @param {string} path
	 * @param {string} setting
	 */
	static shared(path, setting) {
		if (recentPreparations.size === 0)
			setTimeout(() => recentPreparations.clear(), sharingTime).unref();
		const id = `${path}@${setting}`;
		const preparation = recentPreparations.get(id) ?? new Preparation(path, setting);
		recentPreparations.set(id, preparation);
		return preparation;
	}

	/**
	 * @param {string} path
	 * @param {string} setting the alias option ephemeral=keys or slots=N
	 */
	constructor(path, setting) {
		this.path = path;
		this.#setting = setting;
	}

	/** Makes the next use prepare the directory again. */
	forget() {
		this.mount = undefined;
		this.lastMount = undefined;
	}

	/** Checks the mount for a call that only looks, and creates nothing. */
	findMount() {
		this.#finding ??= this.#findInThread();
		return this.#finding;
	}

	async #findInThread() {
		try {
			const lane = this.lastMount?.cluster ?? preparations;
			this.lastMount = Mount.of(await lane.run(["findMount", this.path]));
			return this.lastMount;
		} catch (error) {
			this.forget();
			throw this.#explain(error);
		} finally {
			this.#finding = undefined;
		}
	}

	/** Is like openFeed for a follower, which creates nothing. */
	async findFeed() {
		return Feed.of(this.path, await this.findMount()).catch((error) => {
			// A follower treats this as an outage, and tries again.
			throw error instanceof ThreadError ? new DisconnectedError(error.message) : error;
		});
	}

	async openFeed() {
		return Feed.of(this.path, this.mount ?? (await this.run()));
	}

	run() {
		this.#preparing ??= this.#runInThread();
		return this.#preparing;
	}

	/**
	 * If the call fails, a new preparation repairs the directory, or explains what is wrong.
	 * @param {"applySetting" | "readSlots"} name
	 * @returns {Promise<any>}
	 */
	async callWithSetting(name) {
		/** @param {Mount} mount */
		const call = (mount) => mount.cluster.run([name, this.path, this.#setting]);
		return call(this.mount ?? (await this.run())).catch(async () => call(await this.run()));
	}

	async #runInThread() {
		try {
			const lane = this.mount?.cluster ?? preparations;
			return this.#notePrepared(await lane.run(["prepare", this.path, this.#setting]));
		} catch (error) {
			this.forget();
			if (codeOf(error) === "EIO") throw error; // A request outlasts a partition.
			if (codeOf(error) === "ENOLCK") throw noLocksError(this.path, await this.#askIfDraining());
			throw this.#explain(error);
		} finally {
			this.#preparing = undefined;
		}
	}

	async #askIfDraining() {
		try {
			const feed = await Feed.of(this.path, await this.findMount());
			return await feed.askIfDraining();
		} catch {
			return undefined;
		}
	}

	runSync() {
		checkPlatform();
		prepareHere ??= compilePrepare();
		try {
			this.#notePrepared(prepareHere(this.path, this.#setting));
		} catch (error) {
			if (codeOf(error) === "ENOLCK") throw noLocksError(this.path, askIfDrainingSync(this.path));
			throw this.#explain(error);
		}
	}

	/** @param {Prepared} result */
	#notePrepared({ device, slotCount }) {
		this.slotCount = slotCount;
		this.mount = Mount.of(device);
		this.lastMount = this.mount;
		return this.mount;
	}

	/**
	 * Describes an error of preparing the directory.
	 * @param {unknown} error
	 */
	#explain(error) {
		const { name, message } = /** @type {Error} */ (error);
		if (name === "UnsupportedError") return new UnsupportedError(`${this.path}: ${message}`);
		if (codeOf(error) === "EACCES") return permissionError(directoryDenied, this.path);
		const explanations = this.#setting.startsWith("slots=") ? semaphoreErrors : directoryErrors;
		return explain(error, this.path, explanations);
	}
}

function checkPlatform() {
	if (process.platform !== "linux") {
		throw new NotMountedError("lockfs needs Linux; use FakeLocks in unit tests");
	}
}

function compilePrepare() {
	const imports = { fs, basename, dirname, Buffer };
	const load = compileFunction(`${prepareSource} return prepare;`, Object.keys(imports));
	const prepare = load(...Object.values(imports));
	return /** @type {(path: string, setting: string) => Prepared} */ (prepare);
}

module.exports = { checkPlatform, Preparation };
