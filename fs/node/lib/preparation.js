// Creates a directory of keys or slots, and finds its mount.
"use strict";

const fs = require("node:fs");
const { basename, dirname } = require("node:path");
const { setTimeout } = require("node:timers");
const { compileFunction } = require("node:vm");

const {
	codeOf,
	directoryErrors,
	explain,
	isOutage,
	NotMountedError,
	semaphoreErrors,
} = require("./errors.js");
const { Feed } = require("./feed.js");
const { Mount } = require("./mount.js");
const { askIfDrainingSync, noLocksError, permissionError } = require("./refusals.js");
const { prepareSource } = require("./thread-source.js");
const { Lane, pools } = require("./threads.js");

/** @import { Prepared } from "./types.js" */

const sharingTime = 1000; // ms

const directoryDenied = "this user cannot create or write the directory";
const notEphemeral =
	"had other programs' files, so it is not ephemeral, and key files will pile up; " +
	"give the keys a directory of their own";

/** Until a directory is prepared, its mount is unknown. */
const preparations = new Lane(pools.requests, { maxThreads: 8, jobsPerThread: 1 });

/** @type {Set<string>} */
const warnedDirectories = new Set();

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
	/** The directory was prepared once, or a watch has tried that. */
	#wasUsed = false;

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
	 * @param {string} setting the alias option ephemeral=0, ephemeral=1 or slots=N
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

	/** Checks the mount for a watch, and creates nothing. */
	async findMount() {
		try {
			const lane = this.lastMount?.cluster ?? preparations;
			const { device, isCurrent } = await lane.run(["findMount", this.path]);
			this.lastMount = Mount.of(device);
			this.lastMount.isCurrent = isCurrent;
			return this.lastMount;
		} catch (error) {
			this.forget();
			throw this.#explain(error);
		}
	}

	/**
	 * Does what a lazy constructor has put off. It does so only once, so that a watch does not bring
	 * back a directory that was deleted.
	 */
	async runForWatch() {
		const mount = this.lastMount ?? (await this.findMount());
		try {
			if (!this.#wasUsed) await this.run();
		} catch (error) {
			// Other errors do not matter, because a watch needs no write permission.
			if (isOutage(explain(error, this.path))) throw error;
		}
		this.#wasUsed = true;
		return mount;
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
	#notePrepared({ device, isCurrent, canLend, pilesUp, slotCount }) {
		this.#wasUsed = true;
		this.slotCount = slotCount;
		if (pilesUp && !warnedDirectories.has(this.path)) {
			warnedDirectories.add(this.path);
			process.emitWarning(`lockfs: ${this.path} ${notEphemeral}`);
		}
		this.mount = Mount.of(device);
		this.mount.isCurrent = isCurrent;
		this.mount.canLend = canLend;
		this.lastMount = this.mount;
		return this.mount;
	}

	/**
	 * Describes an error of preparing the directory.
	 * @param {unknown} error
	 */
	#explain(error) {
		const code = codeOf(error);
		if (code === "EACCES") return permissionError(directoryDenied, this.path);
		const explanations = this.#setting.startsWith("slots=") ? semaphoreErrors : directoryErrors;
		const explained = /** @type {Error} */ (explain(error, this.path, explanations));
		const example = code === "ENOTEMPTY" && findFileToKeep(this.path);
		if (example) explained.message += ` (found ${example})`;
		return explained;
	}
}

/** @param {string} directory */
function findFileToKeep(directory) {
	try {
		const names = fs.readdirSync(directory);
		const withContents = names.find((name) => {
			const stats = fs.lstatSync(`${directory}/${name}`);
			return stats.isDirectory() || stats.size > 0;
		});
		return withContents ?? names[0];
	} catch {
		return undefined; // The error is also useful without an example.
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
