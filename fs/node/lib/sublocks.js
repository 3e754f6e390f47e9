// Takes keys under the lock on their directory, whichever callback asks.
"use strict";

const { runAndRelease, takeKey, takeKeys } = require("./acquisition.js");
const { taskOfSublock } = require("./lock.js");
const { splitArguments } = require("./options.js");

/** @import * as api from "../index.js" */
/** @import { Lock } from "./lock.js" */
/** @import { Grantor } from "./types.js" */

/**
 * Its members are bound functions, because they become members of the directory's lock.
 * @implements {api.Sublocks}
 */
class Sublocks {
	#source;
	#parent;

	/**
	 * @param {Grantor} source the directory of the keys
	 * @param {Lock} parent
	 */
	constructor(source, parent) {
		this.#source = source;
		this.#parent = parent;
	}

	/**
	 * @param {api.Key} key
	 * @param {api.LockOptions} options
	 */
	acquire = async (key, options = {}) =>
		takeKey(this.#source, key, options, this.#parent[taskOfSublock]());

	/**
	 * @param {Iterable<api.Key>} keys
	 * @param {api.LockOptions} options
	 */
	acquireAll = async (keys, options = {}) =>
		takeKeys(this.#source, keys, options, this.#parent[taskOfSublock]());

	/**
	 * @param {api.Key} key
	 * @param {any[]} rest
	 */
	using = async (key, ...rest) => {
		const { options, work } = splitArguments(rest);
		return runAndRelease(await this.acquire(key, options), work);
	};

	/**
	 * @param {Iterable<api.Key>} keys
	 * @param {any[]} rest
	 */
	usingAll = async (keys, ...rest) => {
		const { options, work } = splitArguments(rest);
		return runAndRelease(await this.acquireAll(keys, options), work);
	};
}

module.exports = { Sublocks };
