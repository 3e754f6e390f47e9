// A feed is the one file on which the daemon reports its lease, and the grants and losses of all of
// this process's requests on a mount. A thread blocks on it. See "Feeds" in the manual's protocol.md.
"use strict";

const { randomInt } = require("node:crypto");
const { setTimeout } = require("node:timers");

const { codeOf, DisconnectedError, unsupported } = require("./errors.js");
const { parseLines, unescapeField } = require("./lines.js");
const { Lane, pools, sharedNumber, ThreadError } = require("./threads.js");
const { Deadline, within } = require("./waiting.js");

/** @import { Mount } from "./mount.js" */
/** @import { FeedMember, FeedReport, ReportedGrant } from "./types.js" */

// An unused feed is closed, because it keeps the mount busy. A daemon that has no feeds is asked
// again after the same time, because it may have been upgraded.
const maxIdleTime = 1000; // ms

// These are shares of the session TTL, as in the Go package fs/lease.
const safetyMargin = 1 / 40;
const timeToAnswer = 1 / 10;
const maxGrace = 1 / 5;

const maxReportDelay = 1000; // ms; a daemon that is running reports four times as often

const leaderGrace = 2000; // ms that a leader has to stop
const leaseIsEnding = "this host's lease is about to expire";

/** @type {Map<Mount, Feed>} the feed for new requests */
const currentFeeds = new Map();
let lastIdleFeedEnded = Promise.resolve();

class Feed {
	id = randomInt(1, 2 ** 48);
	isOpen = false;
	/** Whether the lease has run out, and no new one was reported since. */
	isSilent = false;
	#directory;
	#opened;
	#onEnd = () => {};
	#shouldStop = sharedNumber();
	#lastTag = 0;
	#wasUsed = false;
	#isDraining = false;
	/** @type {((isDraining: boolean) => void)[]} */
	#drainQuestions = [];
	/** @type {Map<number, FeedMember>} */
	#members = new Map();
	/** @type {(() => void)[]} delivers grants, and what must not overtake them */
	#deliveries = [];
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
	 * Returns the feed of a directory's mount. It is not open if the daemon has no feeds, or if
	 * there is no thread to read it.
	 * @param {string} directory
	 * @param {Mount} mount
	 */
	static async of(directory, mount) {
		for (;;) {
			const feed = currentFeeds.get(mount) ?? new Feed(directory, mount);
			currentFeeds.set(mount, feed);
			try {
				await feed.#opened;
				feed.#wasUsed = true;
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

	/** @param {string} feature what cannot do without a feed */
	requireOpen(feature) {
		if (this.isOpen) return;
		if (!this.mount.isCurrent) throw unsupported(feature);
		throw new DisconnectedError(`${feature}: the daemon has exited, or no thread can start`);
	}

	/**
	 * For a feed that is not open, reports whether a new request would get one that is.
	 * @param {{mustAsk: boolean}} options whether to ask a daemon that has recently refused a feed
	 */
	async hasSuccessor({ mustAsk }) {
		this.retire();
		try {
			const latest = await Feed.of(this.#directory, this.mount);
			if (latest.isOpen || !mustAsk) return latest.isOpen;
			latest.retire();
			return (await Feed.of(this.#directory, this.mount)).isOpen;
		} catch {
			return false; // The daemon is gone, which each lock finds out by itself.
		}
	}

	/**
	 * Returns the tag for a new request.
	 * @param {FeedMember} member
	 */
	join(member) {
		this.#lastTag++;
		this.#members.set(this.#lastTag, member);
		return this.#lastTag;
	}

	/** @param {number} tag */
	leave(tag) {
		this.#members.delete(tag);
		if (this.#members.size === 0) this.#idleTimer?.refresh();
	}

	/** Makes later requests open a new feed. This one keeps serving its members. */
	retire() {
		if (this.#isCurrent) currentFeeds.delete(this.mount);
	}

	get #isCurrent() {
		return currentFeeds.get(this.mount) === this;
	}

	async #open() {
		const path = `${this.#directory}/.lock@events,feed=${this.id}`;
		try {
			await this.#startReading(path).catch(async (error) => {
				if (!(error instanceof ThreadError)) throw error;
				await lastIdleFeedEnded; // That frees a thread.
				await this.#startReading(path);
			});
		} catch (error) {
			const isUnsupported = codeOf(error) === "EINVAL" || error instanceof ThreadError;
			if (!isUnsupported) throw error;
		}
		this.#idleTimer = setTimeout(() => this.#closeIfUnused(), maxIdleTime).unref();
	}

	/** @param {string} path */
	#startReading(path) {
		return new Promise((resolve, reject) => {
			new Lane(pools.feeds).submit({
				call: ["readFeed", path, this.#shouldStop],
				onReport: (report) => {
					if (!this.isOpen) resolve(undefined);
					this.isOpen = true;
					this.#receive(report);
				},
				resolve: () => this.#end(),
				reject: (error) => (this.isOpen ? this.#end(error) : reject(error)),
			});
		});
	}

	#closeIfUnused() {
		if (this.#members.size > 0) return;
		if (!this.isOpen && this.#wasUsed && this.#isCurrent) {
			void this.#askAgain();
			return;
		}
		this.retire();
		Atomics.store(this.#shouldStop, 0, 1);
		if (!this.isOpen) return;
		lastIdleFeedEnded = new Promise((resolve) => {
			this.#onEnd = resolve;
		});
	}

	/** Asks a daemon without feeds again, while requests continue without waiting for its answer. */
	async #askAgain() {
		const successor = new Feed(this.#directory, this.mount);
		try {
			await successor.#opened;
			if (this.#isCurrent) currentFeeds.set(this.mount, successor);
		} catch {
			this.retire();
		}
	}

	/** @param {unknown} [error] */
	#end(error) {
		this.isOpen = false;
		this.retire();
		if (error instanceof ThreadError) {
			this.#members.forEach((member) => member.noteThreadError?.(error));
		}
		this.#noteDraining(true); // To a request that was refused, the daemon has finished its drain.
		this.#deadline.stop();
		this.#leaderDeadline.stop();
		this.#members.forEach((member) => member.noteFeedEnd());
		this.#onEnd();
	}

	/** @param {FeedReport} report */
	#receive({ text, askedAt }) {
		for (const { kind, fields } of parseLines(text)) {
			const member = this.#members.get(Number(fields.tag));
			if (kind === "lease") {
				this.#noteLease(fields, askedAt);
			} else if (member) {
				this.#passOn(member, kind, fields);
			}
		}

		// If this process or the daemon was stopped, a grant may be out of date. A later report then
		// brings either its loss or a valid lease.
		if (this.#deadline.hasPassed) return;
		this.isSilent = false;
		for (const deliver of this.#deliveries.splice(0)) deliver();
	}

	/**
	 * @param {FeedMember} member
	 * @param {string} kind
	 * @param {Record<string, string>} fields
	 */
	#passOn(member, kind, fields) {
		if (kind === "granted") {
			this.#deliveries.push(() => {
				// A leader that was elected earlier has the deadline's timer, which allows for old reports.
				const isNew = member.noteGrant?.(parseGrant(fields));
				if (isNew && this.#leaderDeadline.hasPassed) member.deposeIfLeader?.(leaseIsEnding);
			});
		} else if (kind === "converted") {
			const outcome = { id: Number(fields.id), errno: Number(fields.errno), ...parseGrant(fields) };
			this.#deliveries.push(() => member.noteConversion?.(outcome));
		} else if (kind === "blocking") {
			this.#deliveries.push(() => member.noteBlocking?.());
		} else if (kind === "failed") {
			member.noteFailure?.(Number(fields.errno));
		} else if (kind === "lost") {
			member.noteLoss?.(unescapeField(fields.reason));
		} else if (kind === "ready") {
			member.noteReady?.();
		}
	}

	#noteSilence() {
		this.isSilent = true;
		this.#members.forEach((member) => member.noteSilence());
	}

	/**
	 * @param {Record<string, string>} fields
	 * @param {number} askedAt
	 */
	#noteLease(fields, askedAt) {
		const ttl = Number(fields.ttl);
		const deadline = askedAt + Number(fields.left) - ttl * safetyMargin;
		const grace = Math.min(leaderGrace, ttl * maxGrace);
		this.#leaderDeadline.extend(deadline - grace, ttl * timeToAnswer);
		this.#deadline.extend(deadline, ttl * timeToAnswer);
		this.mount.isLinearizable = fields.linearizable === "1";
		this.mount.spareWaiters = Number(fields.spare ?? Infinity);
		this.#noteDraining(fields.draining === "1");
		this.mount.lastLease = { sessionTTL: ttl, isDraining: this.#isDraining };
		if (this.#isDraining) this.#deposeLeaders("the daemon is shutting down");
	}

	/** @param {boolean} isDraining */
	#noteDraining(isDraining) {
		this.#isDraining = isDraining;
		while (this.#drainQuestions.length > 0) this.#drainQuestions.pop()?.(isDraining);
	}

	/** @param {string} reason */
	#deposeLeaders(reason) {
		this.#members.forEach((member) => member.deposeIfLeader?.(reason));
	}
}

/**
 * @param {Record<string, string>} fields
 * @returns {ReportedGrant}
 */
function parseGrant(fields) {
	return {
		token: BigInt(fields.token ?? 0),
		valueSize: Number(fields.size),
		isValid: "valid" in fields ? fields.valid === "1" : undefined,
	};
}

module.exports = { Feed, leaderGrace };
