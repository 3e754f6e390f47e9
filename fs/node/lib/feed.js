// A feed is the one file on which the daemon reports its lease, and answers all of this process's
// requests on a mount. A thread blocks on it. See "Feeds" in the manual's protocol.md.
"use strict";

const { randomInt } = require("node:crypto");
const { setTimeout } = require("node:timers");

const { codeOf } = require("./errors.js");
const { fieldOf } = require("./lines.js");
const { Loop, LoopControl } = require("./loop.js");
const { areDescriptorsPerThread, pools, ThreadError } = require("./threads.js");
const { Deadline, within } = require("./waiting.js");

/** @import { Mount } from "./mount.js" */
/** @import { FeedMember, FeedReport } from "./types.js" */

const maxIdleTime = 1000; // ms before an unused feed is closed, because it keeps the mount busy

// These are shares of the session TTL, as in the Go package fs/lease.
const safetyMargin = 1 / 40;
const timeToAnswer = 1 / 10;
const maxGrace = 1 / 5;

const maxReportDelay = 1000; // ms; a daemon that is running reports four times as often

const leaderGrace = 2000; // ms that a leader has to stop
const leaseIsEnding = "this host's lease is about to expire";

/** A read fails with one of these if the daemon has exited. */
const exitCodes = ["ENOTCONN", "ECONNABORTED"];

/** @type {Map<Mount, Feed>} the feed for new requests */
const currentFeeds = new Map();

class Feed {
	id = randomInt(1, 2 ** 48);
	isOpen = false;
	/** Whether the lease has run out, and no new one was reported since. */
	isSilent = false;
	/** Stops the threads that read the feed and write to its channel. */
	control = new LoopControl();
	#directory;
	#opened;
	#hasEnded = false;
	#lastTag = 0;
	#isDraining = false;
	/** @type {((isDraining: boolean) => void)[]} */
	#drainQuestions = [];
	/** @type {Map<number, FeedMember>} */
	#members = new Map();
	/** @type {Map<number, FeedMember>} those of the members that lead or campaign */
	#leaders = new Map();
	/** @type {string[]} grants, and what must not overtake them, until the lease is valid */
	#heldBackLines = [];
	#deadline = new Deadline(() => this.#noteSilence());
	/** No successor waits for a leader whose lease has expired, so leaders are told earlier. */
	#leaderDeadline = new Deadline(() => this.#deposeLeaders(leaseIsEnding));
	/** @type {NodeJS.Timeout | undefined} */
	#idleTimer;

	/**
	 * Returns a mount's feed if it is open already.
	 * @param {Mount | undefined} mount
	 */
	static ifOpen(mount) {
		const feed = mount && currentFeeds.get(mount);
		return feed?.isOpen ? feed : undefined;
	}

	/**
	 * Returns the feed of a directory's mount.
	 * @param {string} directory
	 * @param {Mount} mount
	 */
	static async of(directory, mount) {
		for (;;) {
			const feed = currentFeeds.get(mount) ?? new Feed(directory, mount);
			currentFeeds.set(mount, feed);
			try {
				await feed.#opened;
				return feed;
			} catch (error) {
				feed.retire();
				// What is wrong with another directory need not be wrong with this one.
				if (feed.#directory === directory) throw error;
			}
		}
	}

	/**
	 * @param {string} directory
	 * @param {Mount} mount
	 */
	constructor(directory, mount) {
		this.#directory = directory;
		this.mount = mount;
		this.#opened = this.#open();
	}

	get memberCount() {
		return this.#members.size;
	}

	/** If this is false, the host may have a lease that was not reported yet. */
	get hasLease() {
		return this.isOpen && !this.#deadline.hasPassed;
	}

	/**
	 * Fails with EIO if the host has no lease.
	 * @param {string} directory
	 */
	async checkLease(directory) {
		if (!this.hasLease) await this.mount.cluster.run(["readFile", `${directory}/.lock`]);
	}

	/**
	 * Resolves to undefined if the daemon does not tell. A refusal can overtake the report of a drain,
	 * so only the next report can rule one out.
	 * @returns {Promise<boolean | undefined>}
	 */
	async askIfDraining() {
		if (this.#isDraining) return true;
		if (!this.isOpen) return undefined;
		return within(maxReportDelay, new Promise((answer) => this.#drainQuestions.push(answer)));
	}

	/**
	 * Lets explainFailure find the cause of ENOLCK, once the request is not going to be repeated.
	 * @param {unknown} error
	 */
	annotate(error) {
		if (codeOf(error) !== "ENOLCK") return error;
		return Object.assign(/** @type {Error} */ (error), { feed: this });
	}

	/**
	 * Returns the tag for a new request.
	 * @param {FeedMember} member
	 */
	join(member) {
		this.#lastTag++;
		this.#members.set(this.#lastTag, member);
		if (member.isLeader) this.#leaders.set(this.#lastTag, member);
		return this.#lastTag;
	}

	/** @param {number} tag */
	leave(tag) {
		this.#members.delete(tag);
		this.#leaders.delete(tag);
		if (this.#members.size === 0) this.#idleTimer?.refresh();
	}

	/**
	 * A leader that was elected earlier has the deadline's timer, which allows for old reports.
	 * @param {FeedMember} leader
	 */
	checkNewLeader(leader) {
		if (this.#leaderDeadline.hasPassed) leader.depose?.(leaseIsEnding);
	}

	/** Makes later requests open a new feed. This one keeps serving its members. */
	retire() {
		if (currentFeeds.get(this.mount) === this) currentFeeds.delete(this.mount);
	}

	/**
	 * Ends the feed and its channel. The holders hear of it before their locks can pass on.
	 * @param {unknown} [cause]
	 */
	close(cause) {
		if (this.#hasEnded) return;
		this.#hasEnded = true;
		this.isOpen = false;
		this.retire();
		this.#noteDraining(true); // To a request that was refused, the daemon has finished its drain.
		this.#deadline.stop();
		this.#leaderDeadline.stop();
		const releases = [...this.#members.values()].map((member) => member.noteFeedEnd?.(cause));
		this.#members.clear();
		this.#leaders.clear();

		// After a crash, the next daemon keeps the old locks only while the old mount is in use. So the
		// writer keeps its descriptor until their holders have stopped.
		const stop = () => this.control.stop();
		if (exitCodes.includes(codeOf(cause))) void Promise.all(releases).then(stop);
		else stop();
	}

	async #open() {
		const reader = new Loop(pools.feeds, this.control, {
			onReport: (report) => this.#receive(report),
			onEnd: (error) => this.#noteReaderEnd(error),
		});
		await reader.start("readFeed", `${this.#directory}/.lock@events,feed=${this.id}`);
		this.isOpen = !this.#hasEnded;
		const closeIfUnused = () => {
			if (this.#members.size === 0) this.close();
		};
		this.#idleTimer = setTimeout(closeIfUnused, maxIdleTime).unref();
	}

	/**
	 * A daemon that exits makes the read fail. A feed ends without an error if the writer was
	 * terminated and its descriptor has closed with it, and that news can overtake the writer's exit.
	 * @param {unknown} error
	 */
	#noteReaderEnd(error) {
		if (this.#hasEnded) return;
		const hasWriterEnded = !error && areDescriptorsPerThread;
		this.close(hasWriterEnded ? new ThreadError("it has exited", { wasRunning: true }) : error);
	}

	/** @param {FeedReport} report */
	#receive({ text, askedAt }) {
		if (this.#hasEnded) return;
		const lines = text.split("\n");
		this.#noteLease(lines.shift() ?? "", askedAt);

		// If this process or the daemon was stopped, a grant may be out of date. A later report then
		// brings either its loss or a valid lease.
		const hasLease = !this.#deadline.hasPassed;
		const mustHoldBack = !hasLease || this.#heldBackLines.length > 0;
		for (const line of lines) {
			if (mustHoldBack && /^(granted|converted|blocking) /.test(line)) {
				this.#heldBackLines.push(line);
			} else {
				this.#passOn(line);
			}
		}
		if (!hasLease) return;
		this.isSilent = false;
		for (const line of this.#heldBackLines.splice(0)) this.#passOn(line);
	}

	/** @param {string} line */
	#passOn(line) {
		const member = this.#members.get(Number(fieldOf(line, " tag=")));
		member?.receive?.(line.slice(0, line.indexOf(" ")), line);
	}

	#noteSilence() {
		this.isSilent = true;
		this.#members.forEach((member) => member.noteSilence?.());
	}

	/**
	 * @param {string} line
	 * @param {number} askedAt
	 */
	#noteLease(line, askedAt) {
		const ttl = Number(fieldOf(line, " ttl="));
		const deadline = askedAt + Number(fieldOf(line, " left=")) - ttl * safetyMargin;
		const grace = Math.min(leaderGrace, ttl * maxGrace);
		this.#leaderDeadline.extend(deadline - grace, ttl * timeToAnswer);
		this.#deadline.extend(deadline, ttl * timeToAnswer);
		this.mount.spareWaiters = Number(fieldOf(line, " spare=") || Infinity);
		this.#noteDraining(fieldOf(line, " draining=") === "1");
		this.mount.isDraining = this.#isDraining;
		if (this.#isDraining) this.#deposeLeaders("the daemon is shutting down");
	}

	/** @param {boolean} isDraining */
	#noteDraining(isDraining) {
		this.#isDraining = isDraining;
		while (this.#drainQuestions.length > 0) this.#drainQuestions.pop()?.(isDraining);
	}

	/** @param {string} reason */
	#deposeLeaders(reason) {
		this.#leaders.forEach((leader) => leader.depose?.(reason));
	}
}

module.exports = { Feed, leaderGrace };
