// Takes locks under a timeout and a signal, and holds them around the application's work.
"use strict";

const { explain, LostError } = require("./errors.js");
const { keyName, queueName, sortedNames } = require("./keys.js");
const { interruption, Lock, LockSet, markUnfinished, runAsCallback } = require("./lock.js");
const { explainFailure } = require("./obstacles.js");
const { parseOptions } = require("./options.js");
const { watchForSelfDeadlock } = require("./self-deadlock.js");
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
 * @param {TaskMember} [directory] the lock of which these are sublocks
 */
async function takeLocks(source, paths, options, directory) {
	const { signal, mode } = options;
	signal?.throwIfAborted();
	/** @type {Lock[]} */
	const locks = [];
	const files = options.isForSlot ? [`${source.path}/${queueName}`] : paths;
	const task = new TaskMember(source, files, directory);
	const stop = new Cancellation();
	const cleanups = [onAbort(signal, () => stop.cancel(signal?.reason)), keepAlive()];
	let path = source.path;
	try {
		const starting = source.start();
		if (starting) await starting;
		const { timeout } = options;
		cleanups.push(limitRequest(timeout, stop));
		cleanups.push(watchForSelfDeadlock(task, { paths: files, mode, timeout }, stop));
		const taskRequest = Object.assign({ task }, options); // This is much faster than a spread.
		for (path of paths) {
			const grant = await request(source, path, taskRequest, stop);
			const lock = new Lock(grant, task, options);
			locks.push(lock);
			lock[interruption]().throwIfCanceled();
			const hasMoreKeys = locks.length < paths.length;
			if (hasMoreKeys) cleanups.push(lock[interruption]().onCancel((loss) => stop.cancel(loss)));
		}
		stop.throwIfCanceled();
		return /** @type {[Lock, ...Lock[]]} */ (locks);
	} catch (error) {
		task.leave();
		const released = Promise.allSettled(locks.map((lock) => lock.release()));
		const explained = explainFailure(error, source, path, mode);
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
 * @param {TaskMember} [directory]
 */
async function takeKey(source, key, options, directory) {
	const path = `${source.path}/${keyName(key)}`;
	return (await takeLocks(source, [path], parseOptions(options), directory))[0];
}

/**
 * @param {Grantor} source
 * @param {Iterable<api.Key>} keys
 * @param {api.LockOptions} options
 * @param {TaskMember} [directory]
 */
async function takeKeys(source, keys, options, directory) {
	const names = sortedNames(keys);
	const paths = names.map((name) => `${source.path}/${name}`);
	const parsed = parseOptions(options);
	return new LockSet(names, await takeLocks(source, paths, parsed, directory), parsed);
}

/**
 * Rejects as soon as the request is canceled. The request may still be granted afterward, and is then
 * released.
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
		/** @param {Grant} grant */
		const deliver = (grant) => (stop.isCanceled ? grant.close().catch(reject) : resolve(grant));
		source.request(path, options, stop).then(deliver, reject);
	});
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
		result = await (held[runAsCallback] ? held[runAsCallback](() => work(held)) : work(held));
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
