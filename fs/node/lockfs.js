// A cluster-wide lock per key, on a lockfs mount. index.d.ts documents the interface.
//
// Node.js runs all file calls on a few shared threads, so no call here waits for a lock. A request
// is opened with `async`, and its descriptor is then polled: a read fails with EAGAIN while the
// request waits, and with EIO once the lock is lost.
"use strict";

const { createHash } = require("node:crypto");
const { setMaxListeners } = require("node:events");
const fs = require("node:fs");
const { constants } = require("node:os");
const { dirname, resolve } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { inspect } = require("node:util");

/** @import * as api from "./index.js" */
/** @typedef {{shared: boolean, timeout: number, ttl: number}} Options Infinity means no limit. */
/** @typedef {{value: Buffer, token: bigint | undefined}} Grant */
/** @typedef {Record<string, [typeof LockError, string]>} Explanations */

const maxGrantPoll = 50; // ms; a waiter polls sooner at first
const lossPoll = 100; // ms
const maxSilence = 5000; // ms; half the default session TTL, because the lease needs ioctl(2)
const outagePause = 200; // ms between two attempts during an outage
const maxDelay = 2 ** 31 - 1; // ms; the limit of setTimeout

class LockError extends Error {
	name = this.constructor.name;
}
class BusyError extends LockError {}
class LockTimeoutError extends LockError {}
class LostError extends LockError {}
class NotMountedError extends LockError {}
class DisconnectedError extends LockError {}

/** @type {Explanations} */
const requestErrors = {
	EAGAIN: [BusyError, "the lock is busy"],
	ETIMEDOUT: [LockTimeoutError, "timed out waiting for the lock"],
	EIO: [DisconnectedError, "this host cannot reach its cluster"],
	ENOLCK: [DisconnectedError, "the daemon is shutting down, or a lock limit was reached"],
	ENOTCONN: [DisconnectedError, "the lockfs daemon has exited"],
	ECONNABORTED: [DisconnectedError, "the lockfs daemon has exited"],
};
const noMount = "not on a lockfs mount with the lock view; is the daemon running?";
/** @type {Explanations} */
const directoryErrors = {
	...requestErrors,
	ENOENT: [NotMountedError, noMount],
	ENOTSUP: [NotMountedError, noMount],
	EINVAL: [LockError, "the lockfs daemon is too old; upgrade it to 0.7 or later"],
	EPERM: [LockError, "only the directory's owner can make it ephemeral; chown it"],
	ENOTEMPTY: [LockError, "it has files to keep; use a new directory, or keepValues: true"],
	EEXIST: [LockError, "it is ephemeral and cannot keep values; use a new directory"],
};

/** Returns the name of an error's errno. libuv has no names for some, such as ENOLCK. */
function codeOf(/** @type {unknown} */ error) {
	const { code = "", errno } = /** @type {NodeJS.ErrnoException} */ (error ?? {});
	if (errno === -constants.errno.ENOLCK) return "ENOLCK";
	return errno === -constants.errno.ESTALE ? "ESTALE" : code;
}

function explain(/** @type {unknown} */ error, /** @type {string} */ path, errors = requestErrors) {
	const known = errors[codeOf(error)];
	return known ? new known[0](`${path}: ${known[1]}`) : error;
}

/** @type {typeof api.keyName} */
function keyName(key) {
	if (typeof key !== "string" && typeof key !== "bigint" && !Number.isSafeInteger(key)) {
		throw new TypeError("a key must be a string or an integer");
	}
	if (key === "" || /\p{Surrogate}/u.test(String(key))) {
		throw new RangeError("a key must be non-empty, well-formed Unicode");
	}
	const bytes = Buffer.from(String(key));
	const name = bytes.toString("latin1").replace(/^\.|[^\w.-]/g, (byte) => {
		return `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
	});
	if (name.length <= 200) return name;
	return `${name.slice(0, 128)}~${createHash("sha256").update(bytes).digest("hex")}`;
}

/** Runs a limited number of jobs at a time, in order of arrival. */
class Limiter {
	/** @type {Set<(_?: unknown) => void>} */ #waiters = new Set();
	running = 0;
	finished = 0;

	constructor(/** @type {number} */ limit) {
		this.limit = Math.max(1, Math.floor(limit));
	}

	/** @type {<T>(job: () => Promise<T>, stop?: AbortSignal) => Promise<T>} */
	run = async (job, stop) => {
		if (this.running < this.limit) this.running++;
		else await new Promise((start, reject) => {
			this.#waiters.add(start);
			onAbort(stop, () => this.#waiters.delete(start) && reject(stop?.reason));
		});
		try {
			return await job();
		} finally {
			this.finished++;
			const [next] = this.#waiters;
			if (next && this.#waiters.delete(next)) next();
			else this.running--;
		}
	};
}

// Opens and commits wait for the cluster, for seconds during a partition. They must leave threads
// for polls and releases, and those must leave threads for the application.
const threads = Number(process.env.UV_THREADPOOL_SIZE) || 4;
const slowCalls = new Limiter(threads / 2);
const quickCalls = new Limiter(threads / 4);

/**
 * Resolves to true once the daemon has answered no poll for maxSilence, and to false once isDone()
 * does. A stopped daemon reports no loss, although other hosts get its locks when its lease ends.
 *
 * A busy process must not be mistaken for that. So the time is counted in ticks of the event loop,
 * and a tick counts only if the shared threads have had time for another call.
 */
async function isDaemonSilent(/** @type {() => boolean} */ isDone) {
	const tick = maxSilence / 10;
	for (let silence = 0; silence < maxSilence; ) {
		const answers = quickCalls.finished;
		await sleep(tick, undefined, { ref: false });
		if (isDone()) return false;
		if (answers === quickCalls.finished) await fs.promises.stat("/").catch(() => {});
		silence = answers === quickCalls.finished ? silence + tick : 0;
	}
	return true;
}

/** Something that one loop polls. wake() cuts the pause between two polls short. */
class Polled {
	wake = () => {};

	pause(/** @type {number} */ ms) {
		return new Promise((resume) => {
			const timer = setTimeout(resume, ms);
			this.wake = () => resume(clearTimeout(timer));
		});
	}
}

/** The descriptor of one request, and then of its lock. */
class LockFile extends Polled {
	constructor(/** @type {string} */ path, /** @type {fs.promises.FileHandle} */ handle) {
		super();
		this.path = path;
		this.handle = handle;
	}

	/** Throws unless the lock is held. */
	async check() {
		await quickCalls.run(() => this.handle.read(Buffer.alloc(1), 0, 1, 0));
	}

	/** @returns {Promise<Grant>} */
	readGrant(/** @type {boolean} */ shared) {
		return quickCalls.run(async () => {
			let value = Buffer.alloc(0); // readFile would trust a size from before the grant
			for (const part = Buffer.allocUnsafe(1 << 16); ; ) {
				const { bytesRead } = await this.handle.read(part, 0, part.length, value.length);
				if (bytesRead === 0) break;
				value = Buffer.concat([value, part.subarray(0, bytesRead)]);
			}
			if (shared) return { value, token: 0n };
			// The alias answers for the whole process, so its token is this descriptor's only if the
			// lock is still held afterward. EINVAL means that the daemon cannot see this process.
			const token = await fs.promises.readFile(`${this.path}@token`, "utf8").then(BigInt, (e) => e);
			await this.handle.read(Buffer.alloc(1), 0, 1, 0);
			if (typeof token === "bigint") return { value, token };
			if (codeOf(token) === "EINVAL") return { value, token: undefined };
			throw token;
		});
	}

	commit(/** @type {Buffer} */ value) {
		return slowCalls.run(() => {
			// These only fill a buffer in the daemon. An exit between them would commit half a value.
			fs.writeSync(this.handle.fd, value, 0, value.length, 0);
			fs.ftruncateSync(this.handle.fd, value.length);
			return this.handle.sync();
		});
	}

	async close() {
		await quickCalls.run(() => this.handle.close()).catch(() => {}); // it is closed all the same
	}
}

/** Is mkdir -p, but only on lockfs. Node's own version reports a partition as ENOENT. */
function makeDirectory(/** @type {string} */ path) {
	if (!fs.statSync(path, { throwIfNoEntry: false })) {
		makeDirectory(dirname(path));
		try {
			fs.mkdirSync(path);
		} catch (error) {
			if (codeOf(error) !== "EEXIST") throw error;
		}
	}
	fs.statSync(`${path}/.lock@nl,nodlckwt`); // only lockfs 0.7 and later has this name
}

class Directory {
	constructor(/** @type {string} */ path, /** @type {boolean} */ keepValues) {
		this.path = resolve(path);
		this.keepValues = keepValues;
		this.prepare();
	}

	prepare() {
		if (process.platform !== "linux") {
			throw new NotMountedError("lockfs needs Linux; use FakeLocks in unit tests");
		}
		try {
			makeDirectory(this.path);
			fs.closeSync(fs.openSync(`${this.path}/.lock@nl,async,ephemeral=${this.keepValues ? 0 : 1}`, "r"));
		} catch (error) {
			throw explain(error, this.path, directoryErrors);
		}
	}

	/** @type {(path: string, options: Options, stop: AbortSignal) => Promise<LockFile>} */
	open = (path, { shared, timeout, ttl }, stop) => slowCalls.run(async () => {
		let alias = `${path}@${shared ? "pr" : "ex"},create,async,nodlckwt`;
		if (timeout < Infinity) alias += `,wait=${Math.ceil(timeout)}ms`;
		if (ttl < Infinity) alias += `,ttl=${Math.ceil(ttl)}ms`;
		const open = () => fs.promises.open(alias, shared ? "r" : "r+");
		return new LockFile(path, await open().catch(async (error) => {
			// A try-lock also fails without a lease, and then so does this read.
			if (codeOf(error) === "EAGAIN") await fs.promises.readFile(`${this.path}/.lock`);
			if (!["ENOENT", "EINVAL"].includes(codeOf(error))) throw error;
			this.prepare(); // The mount or the directory is gone, or the daemon was downgraded.
			return open();
		}));
	}, stop);
}

/** Calls `listener` when a signal aborts, and returns a function that stops listening. */
function onAbort(/** @type {AbortSignal | undefined} */ signal, /** @type {() => void} */ listener) {
	if (signal?.aborted) listener();
	if (signal) setMaxListeners(0, signal); // one signal may cancel all requests of a server
	signal?.addEventListener("abort", listener);
	return () => signal?.removeEventListener("abort", listener);
}

/** @type {(file: LockFile | FakeFile, grant: Grant, options: api.LockOptions) => api.Lock} */
function holdLock(file, { value, token }, { shared, signal }) {
	const stop = new AbortController();
	const unlisten = onAbort(signal, () => stop.abort(signal?.reason));
	const turns = new Limiter(1);
	/** @type {LostError | undefined} */ let loss;
	/** @type {Promise<void> | undefined} */ let released;

	const lose = () => stop.abort((loss ??= new LostError(`${file.path}: the lock was lost`)));
	const isHeld = () => file.check().catch(lose).then(() => !loss);
	if (file instanceof LockFile) {
		void isDaemonSilent(() => Boolean(released ?? loss)).then((isSilent) => isSilent && lose());
	}
	void (async () => {
		do await file.pause(lossPoll);
		while (!released && (await isHeld()) && !released);
	})();

	return {
		signal: stop.signal,
		get token() {
			if (token !== undefined) return token;
			throw new LockError(`${file.path}: the token needs a daemon in the host's PID namespace`);
		},
		get value() {
			return value;
		},
		async setValue(next) {
			const bytes = Buffer.from(next);
			if (shared || released) {
				throw new LockError(`${file.path}: the lock is shared or was released`);
			}
			await turns.run(() => file.commit(bytes)).catch(async (error) => {
				throw released || (await isHeld()) ? explain(error, file.path) : loss;
			});
			value = bytes;
		},
		release: () => (released ??= turns.run(async () => {
			unlisten();
			await isHeld();
			file.wake();
			await file.close();
			if (loss) throw loss;
		})),
	};
}

/** @implements {api.Locks} */
class Locks {
	#directory;
	// Only one request per key waits in the daemon, so that a crowd costs no descriptors or polls.
	/** @type {Map<string, Limiter>} */ #queues = new Map();

	constructor(/** @type {string | FakeDirectory} */ path, /** @type {api.LocksOptions} */ options = {}) {
		checkOptions(options, ["keepValues"]);
		this.#directory = path instanceof FakeDirectory ? path : new Directory(path, options.keepValues ?? false);
	}

	/** @type {(key: api.Key, options?: api.LockOptions) => Promise<api.Lock>} */
	async acquire(key, options = {}) {
		checkOptions(options, ["shared", "timeout", "ttl", "signal"]);
		const { shared = false, timeout = Infinity, ttl = Infinity, signal } = options;
		for (const [name, ms, least] of /** @type {const} */ ([["timeout", timeout, 0], ["ttl", ttl, 1]])) {
			if (typeof ms !== "number" || !(ms === Infinity || (ms >= least && ms <= maxDelay))) {
				throw new RangeError(`${name} must be a number from ${least} to ${maxDelay} (ms), not ${inspect(ms)}`);
			}
		}
		const path = `${this.#directory.path}/${keyName(key)}`;
		signal?.throwIfAborted();
		const stop = new AbortController();
		const stopped = new Promise((_, reject) => onAbort(stop.signal, () => reject(stop.signal.reason)));
		const unlisten = onAbort(signal, () => stop.abort(signal?.reason));
		const expire = () => stop.abort(explain({ code: "ETIMEDOUT" }, path));
		const timer = timeout > 0 && timeout < Infinity ? setTimeout(expire, timeout) : undefined;

		const request = () => this.#request(path, { shared, timeout, ttl }, stop.signal);
		const granted = (timeout === 0 ? request() : this.#queue(path, request, stop.signal)).then(
			({ file, grant }) => holdLock(file, grant, { shared, signal }),
			(error) => Promise.reject(explain(error, path)),
		);
		try {
			return await Promise.race([granted, stopped]);
		} catch (error) {
			granted.then((lock) => lock.release()).catch(() => {}); // a file call cannot be canceled
			throw error;
		} finally {
			clearTimeout(timer);
			unlisten();
		}
	}

	/** @type {(key: api.Key, ...rest: any[]) => Promise<any>} */
	async using(key, ...rest) {
		const [options, work] = splitArguments(rest);
		const lock = await this.acquire(key, options);
		let result;
		try {
			result = await work(lock);
		} catch (cause) {
			throw await lock.release().then(() => cause, (loss) => new LostError(loss.message, { cause }));
		}
		await lock.release();
		return result;
	}

	/** @type {(key: api.Key, ...rest: any[]) => Promise<any>} */
	async lead(key, ...rest) {
		const [options, work] = splitArguments(rest);
		checkOptions(options, ["signal"]);
		const { signal } = options;
		for (;;) {
			/** @type {api.Lock | undefined} */ let lock;
			try {
				return await this.using(key, { signal }, (/** @type {api.Lock} */ l) => work((lock = l)));
			} catch (error) {
				const isOutage = error instanceof DisconnectedError || error instanceof NotMountedError;
				const mayRetry = lock ? await lock.release().then(() => false, () => true) : isOutage;
				if (!mayRetry) throw error;
			}
			await sleep(outagePause, undefined, { signal }).catch(() => signal?.throwIfAborted());
		}
	}

	/** @type {<T>(path: string, job: () => Promise<T>, stop: AbortSignal) => Promise<T>} */
	#queue(path, job, stop) {
		const queue = this.#queues.get(path) ?? new Limiter(1);
		this.#queues.set(path, queue);
		return queue.run(job, stop).finally(() => {
			if (queue.running === 0 && this.#queues.get(path) === queue) this.#queues.delete(path);
		});
	}

	/** @type {(path: string, options: Options, stop: AbortSignal) => Promise<{file: LockFile | FakeFile, grant: Grant}>} */
	async #request(path, options, stop) {
		for (;;) {
			stop.throwIfAborted();
			/** @type {LockFile | FakeFile | undefined} */ let file;
			const unlisten = onAbort(stop, () => file?.wake());
			try {
				file = await this.#directory.open(path, options, stop);
				stop.throwIfAborted();
				for (const began = performance.now(); ; stop.throwIfAborted()) {
					try {
						return { file, grant: await file.readGrant(options.shared) };
					} catch (error) {
						if (codeOf(error) !== "EAGAIN") throw error;
					}
					await file.pause(Math.min((performance.now() - began) / 8, maxGrantPoll));
				}
			} catch (error) {
				await file?.close();
				if (codeOf(error) === "EIO" && !file && options.timeout > 0) {
					await sleep(outagePause); // A queued request outlasts an outage, but an open fails.
				} else if (codeOf(error) === "EIO" && file && options.ttl < Infinity) {
					throw new LostError(`${path}: the TTL was too short`);
				} else if (codeOf(error) !== "ESTALE") throw error; // else a release deleted the file
			} finally {
				unlisten();
			}
		}
	}
}

/** Refuses unknown options, because a misspelled timeout would mean waiting indefinitely. */
function checkOptions(/** @type {object} */ options, /** @type {string[]} */ names) {
	if (typeof options !== "object" || Object.keys(options).some((name) => !names.includes(name))) {
		throw new TypeError(`the options can be { ${names.join(", ")} }, not ${inspect(options)}`);
	}
}

/** @type {(rest: any[]) => [api.LockOptions, (lock: api.Lock) => unknown]} */
function splitArguments(rest) {
	const [options = {}, work] = rest.length === 1 ? [{}, rest[0]] : rest;
	if (typeof work !== "function") throw new TypeError("the last argument must be a function");
	return [options, work];
}

/** @implements {api.FakeLocks} */
class FakeLocks extends Locks {
	#directory;

	constructor(/** @type {api.LocksOptions} */ options = {}) {
		const directory = new FakeDirectory(options.keepValues ?? false);
		super(directory, options);
		this.#directory = directory;
	}

	revoke(/** @type {api.Key} */ key) {
		const queue = this.#directory.queues.get(`/${keyName(key)}`) ?? [];
		for (const file of queue.filter((file) => file.token)) void file.close();
	}
}

class FakeDirectory {
	path = "";
	/** @type {Map<string, FakeFile[]>} the holders, and then the waiters */ queues = new Map();
	/** @type {Map<string, Buffer>} */ values = new Map();
	#lastToken = 0n;

	constructor(/** @type {boolean} */ keepValues) {
		this.keepValues = keepValues;
	}

	async open(/** @type {string} */ path, /** @type {Options} */ options) {
		const file = new FakeFile(this, path, options);
		this.setQueue(path, [...(this.queues.get(path) ?? []), file]);
		if (file.token || file.options.timeout > 0) return file;
		await file.close();
		throw Object.assign(new Error("busy"), { code: "EAGAIN" });
	}

	setQueue(/** @type {string} */ path, /** @type {FakeFile[]} */ queue) {
		this.queues.set(path, queue);
		for (const file of queue) {
			if (file !== queue[0] && !(file.options.shared && queue[0]?.options.shared)) break;
			if (!file.token) file.grant(++this.#lastToken);
		}
		if (queue.length === 0) this.queues.delete(path);
		if (queue.length === 0 && !this.keepValues) this.values.delete(path);
	}
}

/** FakeLocks' version of LockFile. */
class FakeFile extends Polled {
	token = 0n;
	#isClosed = false;
	/** @type {NodeJS.Timeout | undefined} */ #expiry;

	/** @param {FakeDirectory} directory @param {string} path @param {Options} options */
	constructor(directory, path, options) {
		super();
		this.directory = directory;
		this.path = path;
		this.options = options;
	}

	grant(/** @type {bigint} */ token) {
		this.token = token;
		if (this.options.ttl < Infinity) this.#expiry = setTimeout(() => this.close(), this.options.ttl);
		this.wake();
	}

	async check() {
		const code = this.token ? "EIO" : "EAGAIN";
		if (this.#isClosed || !this.token) throw Object.assign(new Error("not held"), { code });
	}

	async readGrant(/** @type {boolean} */ shared) {
		await this.check();
		return { value: Buffer.from(this.directory.values.get(this.path) ?? ""), token: shared ? 0n : this.token };
	}

	async commit(/** @type {Buffer} */ value) {
		await this.check();
		this.directory.values.set(this.path, value);
	}

	async close() {
		this.#isClosed = true;
		clearTimeout(this.#expiry);
		const queue = this.directory.queues.get(this.path) ?? [];
		this.directory.setQueue(this.path, queue.filter((file) => file !== this));
		this.wake();
	}
}

module.exports = {
	Locks, FakeLocks, keyName,
	LockError, BusyError, LockTimeoutError, LostError, NotMountedError, DisconnectedError,
};
