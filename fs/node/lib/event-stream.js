// Hears of a key's changes from its event stream, or from its directory's while it has no file. The
// feed says when the stream has something to read, so no thread waits for it.
"use strict";

const { constants } = require("node:fs");
const { basename, dirname } = require("node:path");
const { clearTimeout, setTimeout } = require("node:timers");

const { codeOf, systemError } = require("./errors.js");
const { parseLines } = require("./lines.js");
const { Descriptor } = require("./threads.js");
const { Flag, now } = require("./waiting.js");

/** @import { Feed } from "./feed.js" */
/** @import { Preparation } from "./preparation.js" */
/** @import { FeedMember, KeyCall, Subscription } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

// The key is also read without an event, at growing intervals. Another host's event can arrive before
// its list of holders, and a new stream can miss a grant.
const firstRecheckDelays = { observe: 100, watch: 5000 }; // ms
const maxRecheckDelay = 5000; // ms

// No event says that a directory above the key was renamed, or that a missing one is back.
const maxStreamAge = 4000; // ms after which a recheck opens the stream again
const missingDirectoryDelay = 1000; // ms

const lockEvents = ["granted", "converted", "released", "lost"];
const ignoredEvents = ["blocking", "deadlock"];
/** After these, the key's name may stand for another file. */
const nameEvents = ["created", "removed", "renamed", "overflow"];

/**
 * @implements {Subscription}
 * @implements {FeedMember}
 */
class EventStream {
	#preparation;
	#path;
	#call;
	#stop;
	/** @type {{feed: Feed, tag: number, descriptor: Descriptor} | undefined} */
	#stream;
	#isOfDirectory = false;
	#openedAt = 0;
	#mustReopen = true;
	#isRecheckDue = false;
	/** @type {NodeJS.Timeout | undefined} */
	#recheckTimer;
	#isReadable = new Flag();

	/**
	 * @param {Preparation} preparation of the key's directory
	 * @param {string} path
	 * @param {KeyCall} call
	 * @param {Cancellation} stop
	 */
	constructor(preparation, path, call, stop) {
		this.#preparation = preparation;
		this.#path = path;
		this.#call = call;
		this.#stop = stop;
		this.#recheckAfter(firstRecheckDelays[call]);
		stop.onCancel(() => {
			clearTimeout(this.#recheckTimer);
			this.#close();
		});
	}

	async next() {
		while (!this.#mustReopen) {
			await this.#isReadable.take();
			if (await this.#readEvents()) {
				this.#recheckAfter(firstRecheckDelays[this.#call]);
				return;
			}
			if (this.#isRecheckDue) {
				this.#isRecheckDue = false;
				this.#mustReopen = this.#isOfDirectory || now() - this.#openedAt > maxStreamAge;
				return;
			}
		}
	}

	wake() {
		this.#isRecheckDue = true;
		this.#isReadable.set();
	}

	async catchUp() {
		try {
			const feed = this.#stream?.feed ?? (await this.#preparation.findFeed());
			if (!feed.isOpen) throw systemError("ENOTCONN", this.#path);
			if (feed.isSilent) throw systemError("EIO", this.#path);
			await feed.checkLease(dirname(this.#path));
			if (this.#mustReopen || !this.#stream) await this.#reopen(feed);
		} catch (error) {
			const code = codeOf(error);
			if (!["ENOENT", "ENXIO", "ESTALE"].includes(code)) throw error;
			this.#preparation.forget();
			if (code === "ENXIO") throw systemError("ENOTCONN", this.#path); // It is another daemon.

			// The directory or the mount is gone, and the read of the key finds out which.
			this.#close();
			this.#mustReopen = false;
			this.#recheckAfter(missingDirectoryDelay);
		}
	}

	/** @param {string} kind */
	receive(kind) {
		if (kind === "ready") this.#isReadable.set();
	}

	noteSilence() {
		this.#stop.cancel(systemError("EIO", this.#path));
	}

	noteFeedEnd() {
		this.#preparation.forget();
		this.#stop.cancel(systemError("ENOTCONN", this.#path));
	}

	/** @param {number} delay in ms */
	#recheckAfter(delay) {
		clearTimeout(this.#recheckTimer);
		if (this.#stop.isCanceled) return;
		this.#recheckTimer = setTimeout(() => {
			this.wake();
			this.#recheckAfter(Math.min(delay * 2, maxRecheckDelay));
		}, delay).unref();
	}

	/** @param {Feed} feed */
	async #reopen(feed) {
		this.#mustReopen = false;
		if (await this.#openIfExists(feed)) return;
		await this.#open(feed, `${dirname(this.#path)}/.lock`);
		await this.#openIfExists(feed); // It may have been created in between.
	}

	/** @param {Feed} feed */
	async #openIfExists(feed) {
		try {
			await this.#open(feed, this.#path);
			return true;
		} catch (error) {
			if (!["ENOENT", "ESTALE"].includes(codeOf(error))) throw error;
			return false;
		}
	}

	/**
	 * Replaces the stream, unless the open fails.
	 * @param {Feed} feed
	 * @param {string} path
	 */
	async #open(feed, path) {
		this.#stop.throwIfCanceled();
		const tag = feed.join(this);
		const alias = `${path}@events,feed=${feed.id},tag=${tag}`;
		const flags = constants.O_RDONLY | constants.O_NONBLOCK;
		try {
			const descriptor = await Descriptor.open(
				feed.mount.cluster,
				["open", alias, flags],
				this.#stop,
			);
			this.#close();
			this.#stream = { feed, tag, descriptor };
		} catch (error) {
			feed.leave(tag);
			throw error;
		}
		this.#openedAt = now();
		this.#isOfDirectory = path !== this.#path;
		if (this.#stop.isCanceled) this.#close();
	}

	#close() {
		if (!this.#stream) return;
		const { feed, tag, descriptor } = this.#stream;
		this.#stream = undefined;
		feed.leave(tag);
		// The lane runs its calls in order, so no read can follow the close.
		descriptor.close(feed.mount.events).catch(() => {});
	}

	/** Reports whether any of the unread events can have changed the key. */
	async #readEvents() {
		if (!this.#stream) return true;
		const { feed, descriptor } = this.#stream;
		let text;
		try {
			text = await descriptor.run(feed.mount.events, "readEvents", descriptor.fd);
		} catch (error) {
			if (codeOf(error) === "EAGAIN") return false;
			if (codeOf(error) !== "ESTALE") throw error;
			this.#mustReopen = true;
			return true;
		}
		if (text !== "") this.#isReadable.set(); // There may be more.
		const events = parseLines(text).filter(({ kind, fields }) => this.#isRelevant(kind, fields));
		this.#mustReopen = events.some(({ kind }) => nameEvents.includes(kind));
		return events.length > 0;
	}

	/**
	 * @param {string} kind
	 * @param {Record<string, string>} fields
	 */
	#isRelevant(kind, fields) {
		if (this.#isOfDirectory && fields.path && kind !== "renamed") {
			return basename(fields.path) === basename(this.#path);
		}
		if (lockEvents.includes(kind)) {
			return this.#call === "observe" && (fields.mode !== "NL" || kind === "converted");
		}
		return !ignoredEvents.includes(kind);
	}
}

module.exports = { EventStream };
