// Lets a burst of requests get through a daemon that has no room for all of them together.
//
// A channel sends a burst faster than its keys are created and used, so it can reach the limit on
// locks or on memory although it needs only a few locks at a time. Its refused requests are therefore
// repeated for as long as the channel's other locks come and go.
"use strict";

const { codeOf } = require("./errors.js");
const { outagePause } = require("./waiting.js");

/** @import { Channel } from "./channel.js" */
/** @import { Cancellation } from "./waiting.js" */

const minBurstSize = 128; // open requests; a smaller number is not to blame for a limit

// A refused request fails after this many pauses without a grant or a release. It waits longer while
// others have no answer yet, because a slow cluster may still be creating their keys.
const maxPauses = 10;
const maxPausesBehindOthers = 150;

const maxBurstTime = 120_000; // ms; in a busy process, other locks never stop coming and going

/** The errors that can mean that there is no room for another request. */
const limitCodes = ["ENOLCK", "ENOMEM"];

/** What one request knows about the others on its channel. */
class BurstMember {
	#channel;
	#turnoverAtStart;
	#wasInBurst;

	/** @param {Channel} channel */
	constructor(channel) {
		this.#channel = channel;
		this.#turnoverAtStart = channel.turnover;
		this.#wasInBurst = this.#isInBurst;
	}

	/**
	 * Waits after the request has failed, and reports whether another attempt can succeed.
	 * @param {unknown} error
	 * @param {Cancellation} stop
	 */
	async awaitRoom(error, stop) {
		if (!limitCodes.includes(codeOf(error))) return false;
		// The first requests of a burst can be refused too, when later ones have taken the memory.
		if (!this.#wasInBurst && !this.#isInBurst) return false;
		for (let pauses = 0; pauses < this.#maxPauses; pauses++) {
			if (this.#channel.feed.mount.isDraining) break;
			await stop.pause(outagePause);
			if (this.#channel.turnover !== this.#turnoverAtStart) return true;
		}
		return false;
	}

	get #maxPauses() {
		return this.#channel.waitingCount > 0 ? maxPausesBehindOthers : maxPauses;
	}

	get #isInBurst() {
		return this.#channel.feed.memberCount >= minBurstSize;
	}
}

module.exports = { BurstMember, limitCodes, maxBurstTime };
