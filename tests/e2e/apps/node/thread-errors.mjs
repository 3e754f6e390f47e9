// Checks that no caller hangs, and that each holder is told, when the package's threads end.
// With the argument "worker", the application itself runs in a Worker.
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { isMainThread, Worker } from "node:worker_threads";

import { Locks } from "../../../../fs/node/lockfs.js";

const failure = /a thread of lockfs has failed/;

/** The threads that have been asked to write requests, and to read a feed. */
const workersByCall = { writeRequests: new Set(), readFeed: new Set() };

function recordWorkers() {
	const { postMessage } = Worker.prototype;
	Worker.prototype.postMessage = function (message) {
		for (const [name] of message[1]) workersByCall[name]?.add(this);
		postMessage.call(this, message);
	};
}

async function expectFailureAfterTheEndOf(call) {
	const locks = new Locks(mkdtempSync(`${process.env.M}/node`));
	const lock = await locks.acquire("a");
	const told = once(lock.signal, "abort");
	const waiterFailed = assert.rejects(locks.acquire("a"), failure);
	while ((await locks.status("a")).waiters === 0) await sleep(5);

	// A thread cannot end while it reads a feed, but each read returns within 250 ms.
	await Promise.all(Array.from(workersByCall[call], (worker) => worker.terminate()));
	await told;
	assert.equal(lock.signal.reason.name, "LostError");
	assert.match(lock.signal.reason.message, failure);
	await waiterFailed;
	await assert.rejects(lock.release(), { name: "LostError", message: failure });
	await locks.using("a", ({ setValue }) => setValue("later requests get new threads"));
}

if (isMainThread && process.argv[2] === "worker") {
	await once(new Worker(new URL(import.meta.url)), "exit");
} else {
	recordWorkers();
	for (const call of Object.keys(workersByCall)) await expectFailureAfterTheEndOf(call);
}
