// A program for members_test.go: members.mjs COMMAND DIR ARGUMENT.
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

const [command, directory, argument] = process.argv.slice(2);
const locks = new Locks(directory, { lazy: true });

function describe(state) {
	if (state === null) return "none";
	const words = [...state.keys()].sort().map((key) => {
		const item = state.get(key);
		return `${key}=${item.value ?? item}`;
	});
	return `[${words.join(" ")}]`;
}

async function followAll(subject) {
	const states = subject === "values" ? locks.watchAll() : locks.observeAll();
	for await (const state of states) console.log(describe(state));
}

function register(key) {
	return locks.lead(key, { ttl: 60000 }, async (lock) => {
		await lock.setValue("up");
		for (;;) {
			await sleep(1000, undefined, { signal: lock.signal });
			await lock.renew();
		}
	});
}

console.log("ready");
try {
	await (command === "register" ? register(argument) : followAll(argument));
} catch (error) {
	console.log(`${error.name}: ${error.message}`);
	process.exitCode = 1;
}
