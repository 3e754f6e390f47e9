// Writes a member's requests to its alias; see "Register a member" in the manual's protocol.md.
"use strict";

const { randomBytes } = require("node:crypto");
const { constants } = require("node:fs");
const { basename } = require("node:path");

const { codeOf, explain, memberErrors, systemError } = require("./errors.js");
const { Descriptor, ThreadError } = require("./threads.js");

/** @import { Preparation } from "./preparation.js" */
/** @import { Lane } from "./threads.js" */
/** @import { Member, Renewal } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** After these, the daemon or the directory is gone. */
const goneCodes = ["ENOTCONN", "ECONNABORTED", "ENOENT", "ESTALE"];

/** @implements {Member} */
class MountedMember {
	#preparation;
	#path;
	#alias;
	#data;
	/** @type {{lane: Lane, descriptor: Descriptor} | undefined} */
	#file;

	/**
	 * @param {Preparation} preparation of the member's directory
	 * @param {string} path
	 * @param {Buffer} value
	 */
	constructor(preparation, path, value) {
		const id = (randomBytes(8).readBigUInt64LE() >> 2n) + 1n;
		this.#preparation = preparation;
		this.#path = path;
		this.#alias = `${preparation.path}/.lock@nl,member=${id}/${basename(path)}`;
		this.#data = value.toString("latin1");
	}

	/**
	 * @param {Renewal} renewal
	 * @param {Cancellation} stop
	 */
	async renew({ isHealthy, ttl }, stop) {
		let request = isHealthy ? "up" : "failing";
		if (isHealthy && ttl < Infinity) request += ` ttl=${Math.ceil(ttl)}ms`;
		try {
			this.#file ??= await this.#open(stop);
			stop.throwIfCanceled();
			await this.#write(`${request} data=${this.#data}`);
		} catch (error) {
			if (goneCodes.includes(codeOf(error)) || error instanceof ThreadError) await this.#close();
			throw this.#explain(error);
		}
	}

	async leave() {
		// The close has the same effect, but does not wait for it.
		await this.#write("leave").catch(() => {});
		await this.#close();
	}

	/** @param {Cancellation} stop */
	async #open(stop) {
		const { members: lane } = await this.#preparation.run();
		stop.throwIfCanceled();
		const descriptor = await Descriptor.open(lane, ["open", this.#alias, constants.O_WRONLY]);
		return { lane, descriptor };
	}

	/** @param {string} request as Latin-1 */
	async #write(request) {
		if (!this.#file) return;
		const { lane, descriptor } = this.#file;
		await descriptor.run(lane, "writeToMember", descriptor.fd, request);
	}

	async #close() {
		const file = this.#file;
		this.#file = undefined;
		await file?.descriptor.close(file.lane).catch(() => {});
	}

	/** @param {unknown} error */
	#explain(error) {
		const explained = explain(error, this.#path, memberErrors);
		const { errno, syscall } = /** @type {NodeJS.ErrnoException} */ (explained);
		// The error of a write has no path, and that of an open has the alias.
		return errno && syscall ? systemError(-errno, this.#path, "cannot register") : explained;
	}
}

module.exports = { MountedMember };
