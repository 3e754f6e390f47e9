// Reports the changes of a fake directory in the daemon's format.
"use strict";

const { hostname } = require("node:os");
const { basename } = require("node:path");

const { isDirectoryLock } = require("./keys.js");
const { escapeField } = require("./lines.js");
const { Flag } = require("./waiting.js");

/** @import { FakeDirectory } from "./fake.js" */
/** @import { Listing } from "./listing.js" */
/** @import { ListSubject, ListSubscription } from "./types.js" */

/** @implements {ListSubscription} */
class FakeListStream {
	#directory;
	#subject;
	#listing;
	#changedPaths;
	#hasChanged = new Flag();

	/**
	 * @param {FakeDirectory} directory
	 * @param {ListSubject} subject
	 * @param {Listing<any>} listing
	 */
	constructor(directory, subject, listing) {
		this.#directory = directory;
		this.#subject = subject;
		this.#listing = listing;
		this.#changedPaths = new Set(directory.values.keys());
	}

	resume() {
		this.wake();
	}

	next() {
		return this.#hasChanged.take();
	}

	wake() {
		this.#hasChanged.set();
	}

	async catchUp() {
		const keyPaths = [...this.#changedPaths].filter((path) => !isDirectoryLock(path));
		this.#changedPaths.clear();
		this.#listing.apply(`${keyPaths.map((path) => this.#describe(path)).join("")}end\n`);
	}

	/** @param {string} path */
	noteChange(path) {
		this.#changedPaths.add(path);
		this.wake();
	}

	/** @param {string} path */
	#describe(path) {
		const name = basename(path);
		const value = this.#directory.values.get(path);
		if (!value?.length) return `gone name=${name}\n`;
		if (this.#subject === "values") return `value name=${name} data=${escapeField(value)}\n`;

		const author = this.#directory.authorOf(path);
		if (!author) return `gone name=${name}\n`;
		const host = escapeField(Buffer.from(hostname()));
		const holder = `host=${host} pid=${process.pid} token=${author.token}`;
		return `value name=${name} ${holder} data=${escapeField(value)}\n`;
	}
}

module.exports = { FakeListStream };
