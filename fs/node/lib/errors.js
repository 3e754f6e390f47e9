// The package's errors, and the errnos that they stand for.
"use strict";

const { constants } = require("node:os");

// The names are spelled out, because a minifier renames classes.
class LockError extends Error {
	name = "LockError";
}
class BusyError extends LockError {
	name = "BusyError";
}
class LockTimeoutError extends LockError {
	name = "LockTimeoutError";
}
class LostError extends LockError {
	name = "LostError";
}
class NotMountedError extends LockError {
	name = "NotMountedError";
}
class DisconnectedError extends LockError {
	name = "DisconnectedError";
}
class DeadlockError extends LockError {
	name = "DeadlockError";
}
class UnsupportedError extends LockError {
	name = "UnsupportedError";
}

/** @typedef {Record<string, [typeof LockError, string]>} Explanations */

/** @type {Explanations} */
const requestErrors = {
	EAGAIN: [BusyError, "the lock is busy"],
	ETIMEDOUT: [LockTimeoutError, "timed out waiting for the lock"],
	EDEADLK: [DeadlockError, "waiting would deadlock; release your locks and try again"],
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
};

/** @type {Explanations} */
const semaphoreErrors = {
	...directoryErrors,
	EPERM: [LockError, "only the directory's owner can set its number of slots; chown it"],
};

/** @type {Explanations} */
const memberErrors = {
	...requestErrors,
	EBUSY: [BusyError, "the name is taken"],
	EEXIST: [LockError, "the name has a stored value, which registering would erase"],
	EFBIG: [LockError, "the value is too large"],
	ENOENT: [NotMountedError, "the directory or its mount is gone"],
};

const sublockExample = "locks.usingDirectory((directory) => directory.using(key, work))";

/**
 * Returns the error for a way to pass a directory's lock that is not a sublock.
 * @param {string} form
 */
function inheritanceError(form) {
	return new TypeError(
		`${form} is not supported, because only a sublock passes a directory's lock: ${sublockExample}`,
	);
}

/** @param {{lossCause: string}} grant */
function describeLoss({ lossCause }) {
	return lossCause ? `the lock was lost: ${lossCause}` : "the lock was lost";
}

/**
 * Reports whether an error of this package can clear on its own.
 * @param {unknown} error
 */
function isOutage(error) {
	return [DisconnectedError, NotMountedError, LostError].some((Class) => error instanceof Class);
}

/**
 * Returns the name of an error's errno, or "". Its `code` won't do, because libuv has no name for
 * ENOLCK and ESTALE.
 * @param {unknown} error
 */
function codeOf(error) {
	const { errno = 0 } = /** @type {NodeJS.ErrnoException} */ (error ?? {});
	const entry = Object.entries(constants.errno).find(([, number]) => number === -errno);
	return entry?.[0] ?? "";
}

/**
 * Returns an error like those of node:fs.
 * @param {keyof typeof constants.errno | number} reason an errno, or its name
 * @param {string} path
 */
function systemError(reason, path, text = "cannot lock") {
	const errno = typeof reason === "number" ? -reason : -constants.errno[reason];
	const code = codeOf({ errno });
	return Object.assign(new Error(`${code}: ${text} '${path}'`), { code, errno, path });
}

/**
 * Rebuilds the error of a file call from the fields that a thread has sent.
 * @param {{message: string}} fields
 */
function restoreError(fields) {
	const error = Object.assign(new Error(fields.message), fields);
	// For some calls, Deno has the errno only in the message.
	const errno = -Number(/\(os error (\d+)\)$/.exec(fields.message)?.[1]);
	return errno ? Object.assign(error, { errno, code: codeOf({ errno }) }) : error;
}

/**
 * Translates an error of node:fs into one of this package, if there is one for it.
 * @param {unknown} error
 * @param {string} path
 */
function explain(error, path, explanations = requestErrors) {
	const explanation = explanations[codeOf(error)];
	if (!explanation) return error;
	const [ErrorClass, text] = explanation;
	return new ErrorClass(`${path}: ${text}`);
}

module.exports = {
	LockError,
	BusyError,
	LockTimeoutError,
	LostError,
	NotMountedError,
	DisconnectedError,
	DeadlockError,
	UnsupportedError,
	codeOf,
	describeLoss,
	directoryErrors,
	explain,
	inheritanceError,
	isOutage,
	memberErrors,
	restoreError,
	semaphoreErrors,
	sublockExample,
	systemError,
};
