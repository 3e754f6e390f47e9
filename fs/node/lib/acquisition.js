// Takes locks under a timeout and a signal, and holds them around the application's work.
"use strict";

const { describeLoss, explain, LostError } = require("./errors.js");
const { keyName, sortedNames } = require("./keys.js");
const { interruption, Lock, LockSet, markUnfinished } = require("./lock.js");
const { explainFailure } = require("./obstacles.js");
const { parseOptions } = require("./options.js");
const { TaskMember } = require("./tasks.js");
const {
	Cancellation,
	keepAlive,
	limitRequest,
	maxCleanupTime,
	onAbort,
	within,
} = require("./waiting.js");

/** @import * as api from "../index.js" */
/** @import { Grant, Grantor, RequestOptions, TaskRequest } from "./types.js" */

/**
 * Takes locks one by one under one timeout, all or none.
 * @param {Grantor} source
 * @param {string[]} paths at least one, all in the same directory
 * @param {RequestOptions} options
 * @param {TaskMember[]} [parents] see TaskMember
 */
async function takeLocks(source, paths, options, parents) {
	const { signal, ttl, isLeader } = options;
	signal?.throwIfAborted();
	/** @type {Lock[]} */
	const locks = [];
	const task = new TaskMember(source.path, paths, parents);
	const stop = new Cancellation();
	const cleanups = [onAbort(signal, () => stop.cancel(signal?.reason)), keepAlive()];
	let path = source.path;
	try {
		const starting = source.start();
		if (starting) await starting;
		cleanups.push(limitRequest(options.timeout, stop));
		for (path of paths) {
			const grant = await request(source, path, { task, ...options }, stop);
			const lock = new Lock(grant, task, { source, signal, ttl, isLeader });
			locks.push(lock);
			lock[interruption]().throwIfCanceled();
			const hasMoreKeys = locks.length < paths.length;
			if (hasMoreKeys) cleanups.push(lock[interruption]().onCancel((loss) => stop.cancel(loss)));
		}
		stop.throwIfCanceled();
		return /** @type {[Lock, ...Lock[]]} */ (locks);
	} catch (error) {
		const released = Promise.allSettled(locks.map((lock) => lock.release()));
		const explained = explainFailure(error, source, path, options.mode);
		await (stop.isCanceled ? within(maxCleanupTime, released) : released);
		throw await explained;
	} finally {
		for (const cleanup of cleanups) cleanup();
	}
}

/**
 * @param {Grantor} source
 * @param {api.Key} key
 * @param {api.LockOptions} options
 * @param {TaskMember[]} [parents]
 */
async function takeKey(source, key, options, parents) {
	const path = `${source.path}/${keyName(key)}`;
	const [lock] = await takeLocks(source, [path], parseOptions(options), parents);
	return lock;
}

/**
 * @param {Grantor} source
 * @param {Iterable<api.Key>} keys
 * @param {api.LockOptions} options
 * @param {TaskMember[]} [parents]
 */
async function takeKeys(source, keys, options, parents) {
	const names = sortedNames(keys);
	const paths = names.map((name) => `${source.path}/${name}`);
	return new LockSet(names, await takeLocks(source, paths, parseOptions(options), parents));
}

/**
 * Rejects as soon as the request is canceled. A file call cannot be canceled, so the request may still
 * be granted afterward, and is then released.
 * @param {Grantor} source
 * @param {string} path
 * @param {TaskRequest} options
 * @param {Cancellation} stop
 * @returns {Promise<Grant>}
 */
function request(source, path, options, stop) {
	return new Promise((resolve, reject) => {
		stop.throwIfCanceled();
		stop.onCancel(reject);
		let granted = source.request(path, options, stop);
		if (options.invalidateOnError) granted = granted.then(markUnlessFinished);
		granted.then(
			(grant) => (stop.isCanceled ? grant.close().catch(reject) : resolve(grant)),
			reject,
		);
	});
}

/**
 * Makes the daemon mark the value invalid unless the lock ends normally. If the request itself asked
 * for that, withdrawing it just as it is granted would leave a mark, although no work was begun.
 * @param {Grant} grant
 */
async function markUnlessFinished(grant) {
	grant.marksOnClose = true;
	try {
		await grant.convert({ mode: grant.mode });
		return grant;
	} catch (error) {
		await grant.close();
		throw grant.isLost
			? new LostError(`${grant.path}: ${describeLoss(grant)}`)
			: explain(error, grant.path);
	}
}

/**
 * Runs `work` and releases its locks. A loss takes precedence over an error of the work, which it
 * has probably caused. If a test has mocked `acquire`, the lock may have no method but `release`.
 * @param {Lock | LockSet} held
 * @param {(held: Lock | LockSet) => any} work
 */
async function runAndRelease(held, work) {
	let result;
	try {
		result = await (held.run ? held.run(() => work(held)) : work(held));
	} catch (cause) {
		held[markUnfinished]?.();
		await held.release().catch((loss) => {
			throw new LostError(loss.message, { cause });
		});
		throw cause;
	}
	await held.release();
	return result;
}

/**
 * Asks a question that waits for no holder, and gives up if the daemon is frozen.
 * @template T
 * @param {Grantor} source
 * @param {string} path
 * @param {(stop: Cancellation) => Promise<T>} ask
 */
async function inquire(source, path, ask) {
	const stop = new Cancellation();
	const stopTimeout = limitRequest(0, stop);
	try {
		await source.start();
		return await stop.race(ask(stop));
	} catch (error) {
		throw explain(error, path);
	} finally {
		stopTimeout();
	}
}

module.exports = { inquire, runAndRelease, takeKey, takeKeys, takeLocks };
