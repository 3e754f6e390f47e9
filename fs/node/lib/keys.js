// Turns keys into file names, in the same way as the packages for other languages.
"use strict";

const { createHash } = require("node:crypto");

/** @import { Key } from "../index.js" */

/** The file that orders the waiters of a semaphore. */
const queueName = ".queue";

const maxNameLength = 200;
const hashedPrefixLength = 128;
const plainKey = /^[\w-][\w.-]{0,127}$/; // is its own name

/** @param {Key} key */
function keyName(key) {
	if (typeof key !== "string" && typeof key !== "bigint" && !Number.isSafeInteger(key)) {
		throw new TypeError("a key must be a string or an integer");
	}
	if (plainKey.test(String(key))) return String(key);
	if (key === "" || /\p{Surrogate}/u.test(String(key))) {
		throw new RangeError("a key must be non-empty, well-formed Unicode");
	}
	const bytes = Buffer.from(String(key));
	const name = bytes.toString("latin1").replace(/^\.|[^\w.-]/g, escapeByte);
	if (name.length <= maxNameLength) return name;

	const hash = createHash("sha256").update(bytes).digest("hex");
	return `${name.slice(0, hashedPrefixLength)}~${hash}`;
}

/**
 * Undoes keyName. It returns undefined for a truncated name, or one that it would spell differently.
 * @param {string} name
 */
function keyOfName(name) {
	try {
		const key = decodeURIComponent(name);
		return keyName(key) === name ? key : undefined;
	} catch {
		return undefined; // The escapes are malformed, or are not UTF-8.
	}
}

/** @param {string} byte */
function escapeByte(byte) {
	return `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
}

/**
 * Returns the file names of several keys in the order in which every program takes them, so that
 * two sets cannot deadlock.
 * @param {Iterable<Key>} keys
 */
function sortedNames(keys) {
	if (typeof keys !== "object" || !keys?.[Symbol.iterator]) {
		throw new TypeError("the keys must be an array or another iterable, not a single key");
	}
	const names = new Set(Array.from(keys, keyName));
	if (names.size === 0) throw new RangeError("there must be at least one key");
	return [...names].sort();
}

/** @param {string} directory */
function directoryLockOf(directory) {
	return `${directory}/.lock`;
}

/** @param {string} path */
function isDirectoryLock(path) {
	return path.endsWith("/.lock"); // No key's name starts with a dot.
}

module.exports = { directoryLockOf, isDirectoryLock, keyName, keyOfName, queueName, sortedNames };
