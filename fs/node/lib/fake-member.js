// A member of a fake directory.
"use strict";

const { explain, memberErrors, systemError } = require("./errors.js");

/** @import { FakeDirectory } from "./fake.js" */
/** @import { Member, Renewal } from "./types.js" */

/** @implements {Member} */
class FakeMember {
	// These describe it in a status, while it holds its name.
	mode = /** @type {const} */ ("ex");
	hasWritten = true;
	token = 0n;
	since = new Date();
	#directory;
	#value;

	/**
	 * @param {FakeDirectory} directory
	 * @param {string} path
	 * @param {Buffer} value
	 */
	constructor(directory, path, value) {
		this.#directory = directory;
		this.path = path;
		this.#value = value;
	}

	/**
	 * It ignores the TTL, because nobody can look at a stand-in while its event loop is blocked.
	 * @param {Renewal} renewal
	 */
	async renew({ isHealthy }) {
		if (!isHealthy) return this.leave();
		if (this.#isListed) return;
		const { path } = this;
		const directory = this.#directory;
		if (directory.holdersOf(path).length > 0) throw this.#refusal("EBUSY");
		if (directory.values.get(path)?.length) throw this.#refusal("EEXIST");

		this.token = ++directory.lastToken;
		this.since = new Date();
		directory.queues.members.set(path, this);
		directory.values.set(path, this.#value);
		directory.invalidPaths.delete(path);
		directory.noteChange(path);
	}

	async leave() {
		if (!this.#isListed) return;
		const { path } = this;
		const directory = this.#directory;
		directory.values.delete(path);
		directory.invalidPaths.add(path);
		directory.queues.removeMember(path);
		directory.noteChange(path);
	}

	get #isListed() {
		return this.#directory.queues.members.get(this.path) === this;
	}

	/** @param {"EBUSY" | "EEXIST"} code */
	#refusal(code) {
		return explain(systemError(code, this.path), this.path, memberErrors);
	}
}

module.exports = { FakeMember };
