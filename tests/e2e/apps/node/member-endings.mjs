// Registers a member, and never closes it: member-endings.mjs DIR exit|terminate.
import { isMainThread, Worker, workerData } from "node:worker_threads";

import { Locks } from "../../../../fs/node/lockfs.js";
import { awaitKeys } from "./waits.mjs";

const [directory, ending] = workerData ?? process.argv.slice(2);
const locks = new Locks(directory);

if (!isMainThread) {
	// Only Node.js closes the files of a Worker, so the other runtimes need the TTL.
	const isNode = !process.versions.bun && !process.versions.deno;
	locks.register("a", "up", { ttl: isNode ? Infinity : 2000 });
	setInterval(() => {}, 1000);
} else if (ending === "terminate") {
	const own = locks.register("own", "up");
	const worker = new Worker(new URL(import.meta.url), { workerData: [directory] });
	await awaitKeys(locks, ["a", "own"]);
	await worker.terminate();
	await awaitKeys(locks, ["own"]);
	await own.close();
} else {
	// Neither the renewals nor a check that hangs may keep the process alive.
	locks.register("a", "up", { ttl: Infinity, check: () => true });
	locks.register("hung", "up", { ttl: 100, check: () => new Promise(() => {}) });
	await awaitKeys(locks, ["a"]);
}
