// Uses a semaphore; see slotClients in slots_test.go.
import { once } from "node:events";
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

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

function work() {
	return slots.using({ detectDeadlocks: true }, async () => {
		if (command === "nested") await call();
		while (!existsSync(argument)) await sleep(20);
	});
}

try {
	if (command === "cycle") {
		await new Locks(argument).using("key", { detectDeadlocks: true }, async ({ wanted }) => {
			if (!wanted.aborted) await once(wanted, "abort");
			await call();
		});
	} else if (command === "workers" || command === "nested") {
		await new Locks(`${directory}-leaders`).lead("leader", () => Promise.all([work(), work()]));
	} else if (command === "wait") {
		await call(Number(argument) * 1000);
	} else if (command === "status") {
		console.log(String((await slots.status()).holders.length));
	} else if (command === "try") {
		await call(0);
	} else {
		await Promise.all(Array.from({ length: Number(argument) }, () => call()));
	}
} catch (error) {
	console.error(/** @type {Error} */ (error).name);
	process.exitCode = 1;
}
