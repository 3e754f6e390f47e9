// Terminates a Worker that holds a key, as a pool does after a time limit.
import assert from "node:assert/strict";
import { once } from "node:events";
import { isMainThread, parentPort, Worker } from "node:worker_threads";

import { BusyError, Locks } from "../../../../fs/node/lockfs.js";

const locks = new Locks(`${process.env.M}/orders`);

if (isMainThread) {
	const own = await locks.acquire("own");
	const worker = new Worker(new URL(import.meta.url));
	await once(worker, "message");
	await assert.rejects(locks.acquire("a", { timeout: 0 }), BusyError);

	await worker.terminate();
	await locks.using("a", ({ value, valid }) => {
		assert.deepEqual([String(value), valid], ["unfinished", false]);
	});
	await own.release(); // This fails if the lock has ended with the Worker's.
} else {
	const lock = await locks.acquire("a");
	await lock.setValue("unfinished");
	parentPort.postMessage("held");
}
