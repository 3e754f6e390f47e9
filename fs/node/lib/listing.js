// Reads a directory's values or members, for watchAll and observeAll.
"use strict";

const { codeOf, LockError, systemError, UnsupportedError } = require("./errors.js");
const { keyOfName } = require("./keys.js");
const { parseLines, unescapeBytes, unescapeField } = require("./lines.js");
const { permissionError } = require("./refusals.js");
const { Roster } = require("./roster.js");
const { now } = require("./waiting.js");

/** @import { Leader } from "../index.js" */
/** @import { LockSource, StateReader } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

// After a read, a reader rests for a multiple of the time that it took. That merges a burst of
// changes, and limits the cost of a large directory without delaying a small one.
const restFactor = 3;
const maxRest = 250; // ms

const defaultSessionTTL = 10_000; // ms; stands in until the daemon has reported the real one

/**
 * Remembers the last text, so that it need not parse an unchanged directory again.
 * @template T
 * @implements {StateReader<Map<string, T>>}
 */
class ListingReader {
	#itemOf;
	#text = "";
	/** @type {Map<string, T>} */
	#present = new Map();
	#restUntil = 0;

	/** @param {(fields: Record<string, string>) => T | undefined} itemOf what to list for a file */
	constructor(itemOf) {
		this.#itemOf = itemOf;
	}

	/**
	 * @param {LockSource} source
	 * @param {string} _path
	 * @param {Cancellation} stop
	 * @returns {Promise<Map<string, T> | null>}
	 */
	async read(source, _path, stop) {
		const startedAt = now();
		const text = await source.readListing(stop);
		if (text !== this.#text) {
			this.#present = this.#parse(text);
			this.#text = text;
		}
		// A stand-in needs no rest, and a test may have stopped the timers.
		if (source.canStall) {
			this.#restUntil = now() + Math.min(restFactor * (now() - startedAt), maxRest);
		}
		return this.#present;
	}

	/** @param {Cancellation} stop */
	async rest(stop) {
		const left = this.#restUntil - now();
		if (left > 0) await stop.pause(left);
	}

	/**
	 * @param {unknown} error
	 * @param {string} directory
	 */
	explain(error, directory) {
		const code = codeOf(error);
		if (code === "EINVAL" || error instanceof UnsupportedError) {
			const advice = "needs lockfs 0.12 or later; upgrade the daemon";
			return new UnsupportedError(`${directory}: following a directory ${advice}`);
		}
		if (code === "ENOTDIR") {
			const text = "not a directory; a file is in the place of the directory or of a parent:";
			return systemError(code, directory, text);
		}
		if (code === "EACCES") return permissionError("this user cannot list the directory", directory);
		if (code === "EFBIG") {
			return new LockError(
				`${directory}: the names and values in the directory exceed 16 MiB; ` +
					"spread its keys over several directories",
			);
		}
		return error;
	}

	/**
	 * A file of no key is listed under its name, unless a key has that.
	 * @param {string} text of DIR/.lock@nl,values
	 */
	#parse(text) {
		/** @type {Map<string, T>} */
		const items = new Map();
		for (const { kind, fields } of parseLines(text)) {
			const item = kind === "value" ? this.#itemOf(fields) : undefined;
			if (item === undefined) continue;
			const name = unescapeField(fields.name);
			const key = keyOfName(name);
			if (key !== undefined) {
				items.set(key, item);
			} else if (!items.has(name)) {
				items.set(name, item);
			}
		}
		return items;
	}
}

/** @extends {ListingReader<Buffer>} */
class ValuesReader extends ListingReader {
	constructor() {
		super((fields) => unescapeBytes(fields.data));
	}
}

/** @extends {ListingReader<Leader>} */
class MembersReader extends ListingReader {
	#roster = new Roster();
	#lease = { sessionTTL: defaultSessionTTL, isDraining: false };

	constructor() {
		super(memberOf);
	}

	/**
	 * @override
	 * @param {LockSource} source
	 * @param {string} path
	 * @param {Cancellation} stop
	 */
	async read(source, path, stop) {
		const present = await super.read(source, path, stop);
		stop.throwIfCanceled(); // The roster must not take a read from before an outage for its end.
		const { sessionTTL, isDraining } = source.lastLease ?? this.#lease;
		// The members on this host step down when its daemon starts to shut down.
		if (isDraining && !this.#lease.isDraining) this.noteRisk();
		this.#lease = { sessionTTL, isDraining };
		return present && this.#roster.update(present, { now: now(), sessionTTL });
	}

	noteOutage() {
		this.#roster.noteOutage();
	}

	noteRisk() {
		this.#roster.noteRisk();
	}
}

/**
 * @param {Record<string, string>} fields
 * @returns {Leader | undefined}
 */
function memberOf({ data, host, pid, token }) {
	if (token === undefined) return undefined;
	return {
		value: unescapeBytes(data),
		host: unescapeField(host),
		pid: Number(pid),
		token: BigInt(token),
	};
}

module.exports = { MembersReader, ValuesReader };
