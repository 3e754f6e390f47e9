// Keeps a Listing up to date from DIR/.lock@nl,follow=SUBJECT. The feed says when the stream has a
// report, so no thread waits for it.
//
// The feed also notices a frozen daemon, by the same lease as in a report's `left`. The stream stays
// open through that and through a partition, because only an open stream can say who has left.
"use strict";

const { constants } = require("node:fs");
const { clearInterval, setInterval } = require("node:timers");

const { codeOf, LockError, systemError } = require("./errors.js");
const { permissionError } = require("./refusals.js");
const { Descriptor } = require("./threads.js");
const { Flag } = require("./waiting.js");

/** @import { Feed } from "./feed.js" */
/** @import { Listing } from "./listing.js" */
/** @import { Preparation } from "./preparation.js" */
/** @import { FeedMember, ListSubject, ListSubscription } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/** @typedef {{feed: Feed, tag: number, descriptor: Descriptor, target: string}} OpenStream */

// No report says that a missing directory is back, or that a symbolic link has another target.
const pathCheckInterval = 1000; // ms

const missingCodes = ["ENOENT", "ESTALE"];

/**
 * @implements {ListSubscription}
 * @implements {FeedMember}
 */
class ListStream {
	#preparation;
	#subject;
	#listing;
	#ended;
	/** @type {Cancellation | undefined} */
	#untilOutage;
	/** @type {OpenStream | undefined} */
	#stream;
	/** @type {Promise<unknown>} */
	#lastRead = Promise.resolve();
	#isPathCheckDue = false;
	#isReadable = new Flag();

	/**
	 * @param {Preparation} preparation
	 * @param {ListSubject} subject
	 * @param {Listing<any>} listing
	 * @param {Cancellation} ended
	 */
	constructor(preparation, subject, listing, ended) {
		this.#preparation = preparation;
		this.#subject = subject;
		this.#listing = listing;
		this.#ended = ended;
		const timer = setInterval(() => {
			this.#isPathCheckDue = true;
			this.wake();
		}, pathCheckInterval).unref();
		ended.onCancel(() => {
			clearInterval(timer);
			this.#close();
		});
	}

	/** @param {Cancellation} untilOutage */
	resume(untilOutage) {
		this.#untilOutage = untilOutage;
		untilOutage.onCancel(() => (this.#listing.hadOutage = true));
		this.wake();
	}

	next() {
		return this.#isReadable.take();
	}

	wake() {
		this.#isReadable.set();
	}

	async catchUp() {
		// The read takes place all the same, because the daemon notes an outage when it reports one.
		if (this.#stream?.feed.isSilent) this.noteSilence();
		try {
			if (this.#isPathCheckDue) await this.#closeIfReplaced();
			let report;
			while (report === undefined) {
				const stream = this.#stream ?? (await this.#open());
				report = stream ? await this.#readReport(stream) : "clear\nend\n";
			}
			this.#listing.apply(report);
		} catch (error) {
			this.#close();
			throw explainRefusal(error, this.#preparation.path);
		}
	}

	/** @param {string} kind */
	receive(kind) {
		if (kind === "ready") this.wake();
	}

	noteSilence() {
		this.#untilOutage?.cancel(systemError("EIO", this.#preparation.path));
	}

	noteFeedEnd() {
		this.#preparation.forget();
		this.#listing.hadOutage = true;
		this.#close();
		this.#untilOutage?.cancel(systemError("ENOTCONN", this.#preparation.path));
	}

	/**
	 * Returns "" if there is no news, and undefined if the stream has to be opened again.
	 * @param {OpenStream} stream
	 * @returns {Promise<string | undefined>}
	 */
	async #readReport(stream) {
		const { feed, descriptor } = stream;
		if (stream !== this.#stream) return undefined;
		const read = descriptor.run(feed.mount.remote, "readReport", descriptor.fd);
		this.#lastRead = read.catch(() => {});
		try {
			const report = await read;
			if (stream !== this.#stream) return undefined;
			if (report !== "") this.wake(); // There may be another.
			return report;
		} catch (error) {
			if (codeOf(error) !== "ESTALE") throw error;
			this.#close();
			return undefined;
		}
	}

	async #closeIfReplaced() {
		this.#isPathCheckDue = false;
		if (!this.#stream || this.#listing.hadOutage) return;
		const { feed, target } = this.#stream;
		try {
			const current = await feed.mount.remote.run(["identify", this.#preparation.path]);
			if (current !== target) this.#close();
		} catch (error) {
			if (codeOf(error) !== "EIO") this.#close();
		}
	}

	/** Returns undefined if the directory is missing. */
	async #open() {
		this.#ended.throwIfCanceled();
		try {
			const stream = await this.#openOn(await this.#preparation.findFeed());
			this.#stream = stream;
			this.#ended.throwIfCanceled();
			if (!stream.feed.isOpen) throw systemError("ENOTCONN", this.#preparation.path);
			return stream;
		} catch (error) {
			// After ENXIO, the feed is that of a former daemon.
			if (codeOf(error) === "ENXIO") throw systemError("ENOTCONN", this.#preparation.path);
			if (!missingCodes.includes(codeOf(error))) throw error;
		}
		await this.#preparation.findMount(); // This fails if it is the whole mount that has gone.
		return undefined;
	}

	/**
	 * @param {Feed} feed
	 * @returns {Promise<OpenStream>}
	 */
	async #openOn(feed) {
		const { path } = this.#preparation;
		const lane = feed.mount.remote;
		const tag = feed.join(this);
		let alias = `${path}/.lock@nl,follow=${this.#subject},feed=${feed.id},tag=${tag}`;
		if (this.#listing.hadOutage) alias += ",resume";
		const flags = constants.O_RDONLY | constants.O_NONBLOCK;
		try {
			const target = await lane.run(["identify", path]);
			const descriptor = await Descriptor.open(lane, ["open", alias, flags]);
			return { feed, tag, descriptor, target };
		} catch (error) {
			feed.leave(tag);
			throw error;
		}
	}

	#close() {
		if (!this.#stream) return;
		const { feed, tag, descriptor } = this.#stream;
		this.#stream = undefined;
		feed.leave(tag);
		// A read that came after the close could hit another file with the same number.
		this.#lastRead.then(() => descriptor.close(feed.mount.remote)).catch(() => {});
	}
}

/**
 * @param {unknown} error
 * @param {string} directory
 */
function explainRefusal(error, directory) {
	const code = codeOf(error);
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

module.exports = { ListStream };
