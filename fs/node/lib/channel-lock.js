// One request on a channel, and then its lock.
"use strict";

const { BurstMember } = require("./burst.js");
const { systemError } = require("./errors.js");
const { leaderGrace } = require("./feed.js");
const { isDirectoryLock } = require("./keys.js");
const { escapeField, fieldOf, unescapeBytes, unescapeField } = require("./lines.js");
const { canWrite, covers } = require("./modes.js");
const { ThreadError } = require("./threads.js");
const { keepAlive } = require("./waiting.js");

/** @import { Channel } from "./channel.js" */
/** @import { Attachment, ConversionRequest, FeedMember, Grant, TaskRequest } from "./types.js" */
/** @import { Cancellation } from "./waiting.js" */

/**
 * @typedef {object} Question a request that has not been answered yet
 * @property {"lock" | "convert" | "get" | "set"} verb
 * @property {(answer: any) => void} resolve
 * @property {(error: unknown) => void} reject
 */

const emptyValue = Buffer.alloc(0);
const doNothing = () => {};

/**
 * @implements {Grant}
 * @implements {FeedMember}
 */
class ChannelLock {
	token = 0n;
	/** @type {Buffer} */
	value = emptyValue;
	isValid = false;
	isLost = false;
	lossCause = "";
	isWanted = false;
	reasonToStepDown = "";
	onChange = doNothing;

	#options;
	#tag;
	/** @type {"waiting" | "failed" | "held" | "releasing" | "released"} */
	#phase = "waiting";
	/** @type {Question | undefined} */
	#question;
	#wasGranted = false;
	#lastQuestionId = 0;
	/** Whether a loss or unfinished work must mark the value. */
	#marksValue;
	/** @type {Buffer[] | undefined} what has arrived of the answer to `get` */
	#valueParts;
	/** Where the `lock` or the `release` line is in the channel. */
	#linePosition = 0;
	/** @type {(result: void) => void} */
	#onReleased = doNothing;
	/** @type {(result: void) => void} is called when the holder asks for the release */
	#onHolderStopped = doNothing;

	/**
	 * @param {string} path
	 * @param {TaskRequest} options
	 * @param {Channel} channel its feed must be open
	 * @param {Attachment} directory
	 */
	constructor(path, options, channel, directory) {
		this.path = path;
		this.mode = options.mode;
		this.isLeader = options.isLeader;
		this.#options = options;
		this.#marksValue = options.invalidateOnError && !options.isForSlot;
		this.channel = channel;
		this.directory = directory;
		this.burst = new BurstMember(channel);
		this.#tag = channel.feed.join(this);
		channel.waitingCount++;
	}

	get isHeld() {
		return this.#phase === "held" && !this.isLost;
	}

	/**
	 * Sends the request, and waits for the lock. If this fails, the caller must call withdraw.
	 * @param {boolean} keepValues
	 * @param {Cancellation} stop
	 * @returns {Promise<void>}
	 */
	request(keepValues, stop) {
		const name = this.path.slice(this.path.lastIndexOf("/") + 1);
		const options = formatOptions(this.path, this.#options, keepValues);
		const line = `lock tag=${this.#tag} dir=${this.directory.number} name=${name} ${options}\n`;
		this.#linePosition = this.directory.writer.send(line);
		return new Promise((resolve, reject) => {
			this.#question = { verb: "lock", resolve, reject };
			stop.onCancel(reject);
		});
	}

	/** The request may have just been granted, so an exit before its release could mark the value. */
	withdraw() {
		void this.#release("").then(keepAlive());
	}

	/** @param {Buffer} value */
	async commit(value) {
		if (!this.directory.isWritable) throw systemError("EROFS", this.path, "cannot write");
		this.#checkAnswer(await this.#ask("set", ` data=${escapeField(value)}`), "cannot write");
		this.value = value;
	}

	/**
	 * @param {ConversionRequest} request
	 * @param {Cancellation} [stop]
	 */
	async convert({ mode, isTry, ttl, confirmsSlot }, stop) {
		if (confirmsSlot) this.#marksValue = this.#options.invalidateOnError;
		// It never has nodlckwt, or two readers that both upgrade would wait forever.
		let options = this.#marksValue ? `${mode},ivclose` : mode;
		if (isTry) options += ",wait=0";
		if (ttl !== undefined) options += ttl < Infinity ? `,ttl=${Math.ceil(ttl)}ms` : ",ttl=forever";

		const answered = this.#ask("convert", ` ${options}`);
		const stopListening = stop?.onCancel(() =>
			this.directory.writer.send(`cancel tag=${this.#tag}\n`),
		);
		const line = await answered.finally(stopListening);
		this.#checkAnswer(line);

		const oldMode = this.mode;
		this.mode = mode;
		this.#readState(line);
		const hasKeptWritersOut = covers(oldMode, "pr") && covers(oldMode, mode);
		const mayHaveEndedTerm = this.isLeader && !canWrite(mode);
		const isValueKnown = mode !== "nl" && hasKeptWritersOut && !mayHaveEndedTerm;
		const isRenewal = mode === oldMode && ttl !== undefined;
		if (!isValueKnown && !isRenewal && this.isHeld) await this.#readValue(line);
	}

	/** It does not wait for a frozen daemon beyond the end of the lease. */
	close({ isFinished } = { isFinished: true }) {
		const isInterrupted = this.#marksValue && (!isFinished || this.isLost);
		return this.#release(isInterrupted ? " invalid=1" : "");
	}

	/**
	 * @param {string} kind
	 * @param {string} line
	 */
	receive(kind, line) {
		switch (kind) {
			case "granted":
				return this.#noteGrant(line);
			case "released":
				return this.#noteRelease(line);
			case "failed":
				return this.#noteFailure(systemError(Number(fieldOf(line, " errno=")), this.path));
			case "lost":
				return this.noteLoss(unescapeField(fieldOf(line, " reason=")));
			case "blocking":
				return this.#noteBlocking();
			case "value":
				return void this.#valueParts?.push(unescapeBytes(fieldOf(line, " data=")));
			case "converted":
			case "done":
				return this.#noteAnswer(line);
		}
	}

	noteLoss(cause = "") {
		this.isLost = true;
		this.lossCause ||= cause;
		// A commit that is under way can still succeed, so it waits for its own answer.
		if (this.#question?.verb !== "set") this.#noteFailure(systemError("EIO", this.path));
		this.onChange();
	}

	noteSilence() {
		if (this.#phase === "waiting") return;
		this.noteLoss("the daemon does not answer, or cannot reach its cluster");
		this.#onReleased();
	}

	/** @param {string} reason */
	depose(reason) {
		if (this.#phase !== "held") return;
		this.reasonToStepDown = reason;
		this.onChange();
	}

	/**
	 * If the lock is in use, returns a promise that resolves once its holder has released it.
	 * @param {unknown} cause
	 * @returns {Promise<void> | undefined}
	 */
	noteFeedEnd(cause) {
		/** @type {Promise<void> | undefined} */
		let stopped;
		if (this.#phase === "held") {
			stopped = new Promise((resolve) => (this.#onHolderStopped = resolve));
		}

		const wasWritten = this.directory.writer.hasWritten(this.#linePosition);
		// A request that never left this process can be repeated, in case a new daemon has taken over.
		const code = this.#phase === "waiting" && !wasWritten ? "ENXIO" : "ENOTCONN";
		this.#noteFailure(cause instanceof ThreadError ? cause : systemError(code, this.path));

		// The last release ends a drain, and the daemon need not wait until its answer is read.
		const wasReleased = this.#phase === "releasing" && wasWritten;
		const wasHeld = this.#phase !== "failed";
		if (wasHeld && !wasReleased) this.noteLoss(cause instanceof ThreadError ? cause.message : "");
		this.#enterPhase("released");
		this.#onReleased();
		return stopped;
	}

	/** @param {"failed" | "held" | "releasing" | "released"} phase */
	#enterPhase(phase) {
		if (this.#phase === "waiting") this.channel.waitingCount--;
		this.#phase = phase;
	}

	/** @param {string} line */
	#noteGrant(line) {
		if (this.#phase !== "waiting") return; // Lines may repeat.
		const { resolve, reject } = /** @type {Question} */ (this.#question);
		this.#question = undefined;
		this.#enterPhase("held");
		this.#wasGranted = true;
		this.channel.turnover++;
		this.#readState(line);
		const reading = this.#readValue(line);
		if (reading) reading.then(() => this.#checkLease()).then(resolve, reject);
		else resolve(undefined);
		if (this.isLeader) this.channel.feed.checkNewLeader(this);
	}

	/** The feed holds back a grant without a valid lease, but not the value that follows it. */
	#checkLease() {
		if (!this.channel.feed.hasLease) throw systemError("EIO", this.path);
	}

	/**
	 * Fails the request that is waiting for an answer, if there is one.
	 * @param {Error} error
	 */
	#noteFailure(error) {
		if (this.#phase === "waiting") this.#enterPhase("failed");
		this.#question?.reject(error);
		this.#question = undefined;
	}

	#noteBlocking() {
		this.isWanted = true;
		if (this.#phase === "held") this.onChange();
	}

	/** @param {string} line */
	#noteAnswer(line) {
		if (!this.#question || Number(fieldOf(line, " id=")) !== this.#lastQuestionId) return;
		const isConverted = this.#question.verb === "convert" && fieldOf(line, " errno=") === "0";
		if (isConverted) this.isWanted = false; // The feed says if it still is.
		this.#question.resolve(line);
		this.#question = undefined;
	}

	/** @param {string} line */
	#noteRelease(line) {
		if (fieldOf(line, " errno=") !== "0") this.noteLoss(unescapeField(fieldOf(line, " reason=")));
		if (this.#question) this.#noteFailure(systemError("ECANCELED", this.path));
		this.#enterPhase("released");
		this.channel.feed.leave(this.#tag);
		if (this.#wasGranted) this.channel.turnover++;
		this.#onReleased();

		// A deleted Map entry can survive until a full collection, and would keep all of these alive.
		this.onChange = doNothing;
		this.#onReleased = doNothing;
	}

	/**
	 * The lock stays in its feed until the answer, which keeps the channel from closing as idle.
	 * @param {string} fields
	 * @returns {Promise<void>}
	 */
	#release(fields) {
		this.#onHolderStopped();
		return new Promise((resolve) => {
			if (this.#phase === "released" || this.#phase === "releasing") return resolve();
			this.#enterPhase("releasing");
			this.#onReleased = resolve;
			this.#linePosition = this.directory.writer.send(`release tag=${this.#tag}${fields}\n`);
			if (this.channel.feed.isSilent) resolve();
		});
	}

	/**
	 * Resolves to the line that answers a request, or rejects if the lock is lost first.
	 * @param {"convert" | "get" | "set"} verb
	 * @param {string} fields
	 * @returns {Promise<string>}
	 */
	#ask(verb, fields) {
		return new Promise((resolve, reject) => {
			if (!this.isHeld) throw systemError("EIO", this.path);
			this.#question = { verb, resolve, reject };
			this.#lastQuestionId = (this.#lastQuestionId % 0xffffffff) + 1;
			this.directory.writer.send(`${verb} tag=${this.#tag} id=${this.#lastQuestionId}${fields}\n`);
		});
	}

	/**
	 * @param {string} line
	 * @param {string} [problem]
	 */
	#checkAnswer(line, problem) {
		const errno = Number(fieldOf(line, " errno="));
		if (errno !== 0) throw this.channel.feed.annotate(systemError(errno, this.path, problem));
	}

	/** @param {string} line of a grant or a conversion */
	#readState(line) {
		this.token = BigInt(fieldOf(line, " token="));
		this.isValid = fieldOf(line, " valid=") === "1";
	}

	/**
	 * Returns a promise if the value has not come with the line.
	 * @param {string} line of a grant or a conversion
	 */
	#readValue(line) {
		if (this.mode === "nl" || fieldOf(line, " size=") === "0") {
			this.value = emptyValue;
			return undefined;
		}
		const data = fieldOf(line, " data=");
		if (data === "") return this.#getValue();
		this.value = unescapeBytes(data);
		return undefined;
	}

	async #getValue() {
		/** @type {Buffer[]} */
		const parts = [];
		this.#valueParts = parts;
		const line = await this.#ask("get", "");
		this.#valueParts = undefined;
		this.#checkAnswer(line);
		this.value = Buffer.concat(parts);
		this.isValid = fieldOf(line, " valid=") === "1";
	}
}

/**
 * Returns the mode and the options of a `lock` line.
 * @param {string} path
 * @param {TaskRequest} options
 * @param {boolean} keepValues
 */
function formatOptions(path, options, keepValues) {
	const { mode, timeout, ttl, isLeader, isForSlot, task } = options;
	let text = `${mode},create,blocking,task=${task.number}`;
	if (!isForSlot && !isDirectoryLock(path)) text += keyOption(isLeader, keepValues);
	if (!options.detectDeadlocks) text += ",nodlckwt";
	// No work runs under a slot's provisional TTL. The conversion that replaces it adds ivclose.
	if (options.invalidateOnError && !isForSlot) text += ",ivclose";
	if (timeout < Infinity) text += `,wait=${Math.ceil(timeout)}ms`;
	if (ttl < Infinity) text += `,ttl=${Math.ceil(ttl)}ms`;

	if (isLeader) {
		// A grace period would make the successor wait for a leader whose TTL has expired.
		text += ttl === Infinity ? `,grace=${leaderGrace}ms` : ",leader";
	} else if (ttl === Infinity || isForSlot) {
		// This gives us a second to hear of a revocation or a shutdown before the next holder starts.
		text += ",notice";
	}
	return text;
}

/**
 * Says how long a key's file and its values last.
 * @param {boolean} isLeader
 * @param {boolean} keepValues
 */
function keyOption(isLeader, keepValues) {
	if (keepValues) return ",keep";
	return isLeader ? ",term" : ",key";
}

module.exports = { ChannelLock };
