// Passes a channel's requests to the thread that writes them.
//
// They go through a ring in shared memory. That is cheaper than a message, and whatever arrives during
// one write(2) goes out together in the next.
"use strict";

const { setTimeout } = require("node:timers");

const { codeOf } = require("./errors.js");
const { Loop, sharedNumber } = require("./loop.js");
const { pools } = require("./threads.js");

/** @import { Feed } from "./feed.js" */

const ringSize = 2 ** 18; // bytes; it must divide 2 ** 32, where the shared counters wrap around
const fullRingPause = 2; // ms

const settled = Promise.resolve();

/** @type {Buffer | undefined} reused, because an idle thread rarely collects garbage */
let spareRing;

class ChannelWriter {
	#feed;
	#loop;
	#ring;
	/** The text that is not in the ring yet. A flush is scheduled unless this is empty. */
	#backlog = "";
	/** How many bytes have been put into the ring. */
	#position = 0;
	#counters = { queued: sharedNumber(), written: sharedNumber() };

	/**
	 * Starts a writer, which runs until its feed ends.
	 * @param {Feed} feed
	 * @param {string} alias of a directory that is attached
	 * @param {boolean} isWritable
	 */
	static async start(feed, alias, isWritable) {
		const writer = new ChannelWriter(feed);
		const ring = { bytes: writer.#ring.buffer, ...writer.#counters };
		await writer.#loop.start("writeRequests", alias, isWritable, ring);
		return writer;
	}

	/** @param {Feed} feed */
	constructor(feed) {
		this.#feed = feed;
		this.#loop = new Loop(pools.writers, feed.control, { onEnd: (error) => this.#noteEnd(error) });
		this.#ring = spareRing ?? Buffer.from(new SharedArrayBuffer(ringSize));
		spareRing = undefined;
	}

	/**
	 * Queues a request, and returns its position for hasWritten.
	 * @param {string} line in Latin-1, with its newline
	 */
	send(line) {
		// Fake timers would hold back queueMicrotask and nextTick.
		if (this.#backlog === "") void settled.then(this.#flush);
		this.#backlog += line;
		return this.#position + this.#backlog.length;
	}

	/** @param {number} position */
	hasWritten(position) {
		return position <= this.#position - this.#unwrittenSize;
	}

	get #unwrittenSize() {
		return (this.#position - Atomics.load(this.#counters.written, 0)) >>> 0;
	}

	#flush = () => {
		if (!this.#loop.isRunning) return; // The ring may belong to another writer.
		let room = ringSize - this.#unwrittenSize;
		while (room > 0 && this.#backlog !== "") {
			const offset = this.#position % ringSize;
			const size = Math.min(this.#backlog.length, room, ringSize - offset);
			this.#ring.write(this.#backlog, offset, size, "latin1");
			this.#backlog = this.#backlog.slice(size);
			this.#position += size;
			room -= size;
		}
		Atomics.store(this.#counters.queued, 0, this.#position);
		this.#feed.control.wake();
		if (this.#backlog !== "") setTimeout(this.#flush, fullRingPause).unref();
	};

	/** @param {unknown} error */
	#noteEnd(error) {
		spareRing = this.#ring;
		// After EPIPE, the feed ends by itself, and may still have answers to deliver.
		if (codeOf(error) === "EPIPE") this.#feed.retire();
		else if (error) this.#feed.close(error);
	}
}

module.exports = { ChannelWriter };
