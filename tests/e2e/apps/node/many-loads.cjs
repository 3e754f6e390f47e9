// Loads the package several times, as Jest does for each test file, and waits until only the threads
// of the last load remain.
"use strict";

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");

const threadsPerLoad = 3;
let threadCount = 0;
process.on("worker", (worker) => {
	threadCount++;
	worker.on("exit", () => threadCount--);
});

function load() {
	for (const path of Object.keys(require.cache)) delete require.cache[path];
	const { Locks } = require("../../../../fs/node");
	return new Locks(`${process.env.M}/orders`);
}

async function main() {
	const loads = [load(), load(), load()];
	for (const locks of loads) await locks.using("a", () => {});
	assert.ok(threadCount >= loads.length * threadsPerLoad);
	while (threadCount > threadsPerLoad) await sleep(50); // The Go test has the time limit.

	// An earlier load that is still in use starts its threads again.
	await loads[0].using("a", () => {});
}

main();
