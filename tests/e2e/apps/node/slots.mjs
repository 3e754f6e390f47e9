// Uses a semaphore; see slotClients in slots_test.go.
import { once } from "node:events";

import { Locks, Slots } from "../../../../fs/node/lockfs.js";

const [command, directory, count, argument] = process.argv.slice(2);
const slots = new Slots(directory, Number(count));

/** @param {number} [timeout] */
function call(timeout) {
	return slots.using({ timeout, detectDeadlocks: command !== "call" }, async (lock) => {
		await lock.setValue("used");
		console.log(String(lock.slot));
	});
}

try {
	if (command === "cycle") {
		await new Locks(argument).using("key", { detectDeadlocks: true }, async ({ wanted }) => {
			if (!wanted.aborted) await once(wanted, "abort");
			await call();
		});
	} else if (command === "try") {
		await call(0);
	} else {
		await Promise.all(Array.from({ length: Number(argument) }, () => call()));
	}
} catch (error) {
	console.error(/** @type {Error} */ (error).name);
	process.exitCode = 1;
}
