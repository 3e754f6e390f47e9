// The map behind watchAll and observeAll. The daemon decides what is listed, and this only applies
// its lines; see "Follow a directory" in the manual's protocol.md.
"use strict";

const { keyOfName } = require("./keys.js");
const { parseLines, unescapeField } = require("./lines.js");

/** @import { Cursor, ItemKind } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @template T */
class Listing {
	/** Whether there has been an outage since the last report that had a state. */
	hadOutage = false;
	/** @type {Set<ListCursor<T>>} */
	cursors = new Set();
	#kind;
	/** @type {Map<string, T>} */
	#byKey = new Map();
	/** @type {Map<string, T>} the files of no key, each listed unless a key has that spelling */
	#byName = new Map();

	/** @param {ItemKind<T>} kind */
	constructor(kind) {
		this.#kind = kind;
	}

	/** @param {string} report a whole one, as Latin-1 */
	apply(report) {
		for (const { kind, fields } of parseLines(report)) {
			if (kind === "value") this.#setFile(unescapeField(fields.name), this.#kind.parse(fields));
			else if (kind === "gone") this.#setFile(unescapeField(fields.name), undefined);
			else if (kind === "clear") this.#clear();
			else if (kind === "end") this.hadOutage = false;
			else if (kind === "unknown") this.hadOutage = true;
		}
	}

	/** Returns a Map that shares nothing with this one. */
	copy() {
		/** @type {Map<string, T>} */
		const result = new Map();
		const { copy } = this.#kind;
		for (const items of [this.#byName, this.#byKey]) {
			items.forEach((item, key) => result.set(key, copy(item)));
		}
		return result;
	}

	#clear() {
		for (const items of [this.#byName, this.#byKey]) {
			for (const key of items.keys()) this.#set(items, key, undefined);
		}
	}

	/**
	 * @param {string} name
	 * @param {T | undefined} item
	 */
	#setFile(name, item) {
		const key = keyOfName(name);
		this.#set(key === undefined ? this.#byName : this.#byKey, key ?? name, item);
	}

	/**
	 * @param {Map<string, T>} items
	 * @param {string} key
	 * @param {T | undefined} item
	 */
	#set(items, key, item) {
		const before = this.#get(key);
		if (item === undefined) items.delete(key);
		else items.set(key, item);
		const after = this.#get(key);
		for (const cursor of this.cursors) cursor.noteChange(key, { before, after });
	}

	/** @param {string} key */
	#get(key) {
		return this.#byKey.get(key) ?? this.#byName.get(key);
	}
}

/**
 * Knows in which keys a Listing differs from one iterator's last result. So a change that was undone
 * is no news, and finding that out takes no look at the other keys.
 * @template T
 * @implements {Cursor<Listing<T>, Map<string, T>>}
 */
class ListCursor {
	#kind;
	/** @type {Listing<T> | undefined} */
	#listing;
	/** @type {Listing<T> | null | undefined} */
	#last;
	/** @type {Map<string, T | undefined>} what the last result has, for the keys that differ */
	#formerItems = new Map();

	/**
	 * @param {ItemKind<T>} kind
	 * @param {Cancellation} stop
	 */
	constructor(kind, stop) {
		this.#kind = kind;
		stop.onCancel(() => this.#listing?.cursors.delete(this));
	}

	/** @param {Listing<T> | null} listing */
	hasNews(listing) {
		return listing !== this.#last || (listing !== null && this.#formerItems.size > 0);
	}

	/** @param {Listing<T> | null} listing */
	take(listing) {
		this.#last = listing;
		if (listing === null) return null;
		this.#listing = listing;
		listing.cursors.add(this);
		this.#formerItems.clear();
		return listing.copy();
	}

	/**
	 * @param {string} key
	 * @param {{before: T | undefined, after: T | undefined}} change
	 */
	noteChange(key, { before, after }) {
		const former = this.#formerItems.has(key) ? this.#formerItems.get(key) : before;
		const isSame = former && after ? this.#kind.isSame(former, after) : former === after;
		if (isSame) this.#formerItems.delete(key);
		else this.#formerItems.set(key, former);
	}
}

module.exports = { ListCursor, Listing };
