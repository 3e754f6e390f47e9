// Warns about a mount that stays dead, as it does in a container with the wrong volume.
"use strict";

const { DisconnectedError, explain, systemError } = require("./errors.js");

// Times are in ms.
const patience = 10_000; // well above the time for which a crash leaves a dead mount under systemd
// The longest time between two failed attempts in the same outage. Nobody reports a success,
// because a candidate that waits for its lock has none to report.
const maxFailureGap = 2000;

/** Warns once if calls that retry through outages keep finding that the daemon has exited. */
class DeadMountWarner {
	#firstFailureAt = -Infinity;
	#lastFailureAt = -Infinity;
	#hasWarned = false;

	/**
	 * Takes the error of one attempt, and ignores it unless the mount is dead.
	 * @param {unknown} error
	 */
	noteFailure(error) {
		if (this.#hasWarned || !isDeadMount(error)) return;
		const now = performance.now();
		if (now - this.#lastFailureAt > maxFailureGap) this.#firstFailureAt = now;
		this.#lastFailureAt = now;
		if (now - this.#firstFailureAt < patience) return;
		this.#hasWarned = true;
		process.emitWarning(
			`lockfs: ${error.message}, and no new mount has appeared; if the daemon is running again, ` +
				"a container's volume still has the old mount: restart the container, and use the mount " +
				"point's parent as its volume; see lockfs help containers",
		);
	}
}

/**
 * A partition has the same class of error, and the package's errors have no errno.
 * @param {unknown} error
 * @returns {error is DisconnectedError}
 */
function isDeadMount(error) {
	const withoutPath = /** @type {Error} */ (explain(systemError("ENOTCONN", ""), ""));
	return error instanceof DisconnectedError && error.message.endsWith(withoutPath.message);
}

const deadMounts = new DeadMountWarner();

module.exports = { deadMounts };
