// A channel carries all of this process's requests on a mount. Their answers come on its feed, and it
// ends with that feed. See "Channels" in the manual's protocol.md.
"use strict";

const fs = require("node:fs");
const { isMainThread } = require("node:worker_threads");

const { ChannelWriter } = require("./channel-writer.js");
const { codeOf, restoreError, systemError } = require("./errors.js");
const { now } = require("./waiting.js");

/** @import { Feed } from "./feed.js" */
/** @import { Attachment } from "./types.js" */

const maxAttachments = 1024;
const maxLinkAge = 1000; // ms; the daemon cannot tell when a symbolic link gets a new target

/**
 * If the application runs in a Worker, its locks must end with that Worker. Node.js then stops the
 * package's threads too, which closes the feed. Bun and Deno can leave them running.
 */
const mustBindToThread = !isMainThread && ("bun" in process.versions || "deno" in process.versions);

/** @type {WeakMap<Feed, Channel>} */
const channels = new WeakMap();

class Channel {
	/** How many of its locks have been granted, plus how many have been released. */
	turnover = 0;
	/** How many of its requests have been neither granted nor refused. */
	waitingCount = 0;
	/** @type {Map<string, Attachment>} by path, oldest first */
	#attachments = new Map();
	/** @type {Map<string, Promise<Attachment>>} */
	#pendingAttachments = new Map();
	#lastDirectoryNumber = 0;
	/**
	 * A read-only bind mount has its own writer. That one could not switch to a writable mount
	 * without resolving a path, which might delay the releases of its locks.
	 * @type {Map<boolean, Promise<ChannelWriter>>} by whether their mount is writable
	 */
	#writers = new Map();
	#isBoundToThread = false;

	/** @param {Feed} feed */
	static of(feed) {
		let channel = channels.get(feed);
		if (!channel) {
			channel = new Channel(feed);
			channels.set(feed, channel);
		}
		return channel;
	}

	/** @param {Feed} feed */
	constructor(feed) {
		this.feed = feed;
	}

	/** @param {string} path of a directory */
	findAttachment(path) {
		const attachment = this.#attachments.get(path);
		if (attachment?.expiresAt === undefined || now() < attachment.expiresAt) return attachment;
		this.detach(attachment);
		return undefined;
	}

	/**
	 * Resolves once the channel accepts requests for a directory.
	 * @param {string} path
	 */
	attach(path) {
		let pending = this.#pendingAttachments.get(path);
		if (!pending) {
			pending = this.#attach(path);
			this.#pendingAttachments.set(path, pending);
		}
		return pending;
	}

	/**
	 * Does not affect the directory's locks, or the requests that were sent already.
	 * @param {Attachment} attachment
	 */
	detach(attachment) {
		if (this.#attachments.get(attachment.path) !== attachment) return;
		this.#attachments.delete(attachment.path);
		attachment.writer.send(`detach dir=${attachment.number}\n`);
	}

	/** @param {string} path */
	async #attach(path) {
		const { feed } = this;
		const tag = feed.join({}); // This keeps the feed from closing as idle.
		const number = ++this.#lastDirectoryNumber;
		const alias = `${path}/.lock@nl,feed=${feed.id},dir=${number}`;
		try {
			// The path can wait for the cluster, so a writer must not be the one to resolve it.
			const { isWritable, hasLink } = await feed.mount.cluster.run(["attach", alias]);
			const writer = await this.#findOrStartWriter(alias, isWritable);
			if (!feed.isOpen) throw systemError("ENXIO", path);
			if (mustBindToThread && !this.#isBoundToThread) this.#bindToThread(alias);

			const [oldest] = this.#attachments.values();
			if (oldest && this.#attachments.size >= maxAttachments) this.detach(oldest);
			const expiresAt = hasLink ? now() + maxLinkAge : undefined;
			const attachment = { path, number, isWritable, writer, expiresAt };
			this.#attachments.set(path, attachment);
			return attachment;
		} catch (error) {
			if (codeOf(error) === "ENXIO") feed.retire(); // The daemon does not know this feed.
			throw error;
		} finally {
			this.#pendingAttachments.delete(path);
			feed.leave(tag);
		}
	}

	/**
	 * @param {string} alias
	 * @param {boolean} isWritable
	 */
	#findOrStartWriter(alias, isWritable) {
		let started = this.#writers.get(isWritable);
		if (!started) {
			started = ChannelWriter.start(this.feed, alias, isWritable);
			this.#writers.set(isWritable, started);
			started.catch(() => this.#writers.delete(isWritable));
		}
		return started;
	}

	/**
	 * Makes the channel end with the application's thread. Only that thread itself can ask for this.
	 * The call is brief, because the daemon has just answered for the same path.
	 * @param {string} alias
	 */
	#bindToThread(alias) {
		try {
			fs.closeSync(fs.openSync(`${alias}/thread`, "r"));
		} catch (/** @type {any} */ error) {
			throw restoreError({ ...error, message: error.message });
		}
		this.#isBoundToThread = true;
	}
}

module.exports = { Channel };
