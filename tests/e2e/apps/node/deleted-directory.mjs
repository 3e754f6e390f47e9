// Takes locks on $M after a deployment has deleted the working directory, which must be empty.
import assert from "node:assert/strict";
import { rmdirSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { pools } from "../../../../fs/node/lib/threads.js";
import { Locks } from "../../../../fs/node/lockfs.js";

// The directory is deleted after the first lock ("warm"), before it ("unused"), or before the
// package's threads can start ("cold").
const state = process.argv[2];
const hasThreads = state !== "cold";
if (state === "cold") rmdirSync(process.cwd());
const locks = new Locks(`${process.env.M}/orders`, { lazy: true });
if (state === "warm") await locks.using("first", () => {});
const isStarting = (pool) => [...pool.threads].some((thread) => !thread.isReady);
while (Object.values(pools).some(isStarting)) await sleep(10);
if (hasThreads) rmdirSync(process.cwd());

if (!hasThreads) {
	await assert.rejects(locks.acquire("a"), /LockError.*working directory is gone/);
	process.chdir("/");
}
const write = (_, key) => locks.using(key, ({ setValue }) => setValue("x"));
await Promise.all(Array.from({ length: 100 }, write));

// An idle feed starts to close after a second, and the next one must wait for its thread.
for (const pause of hasThreads ? [1010, 1060, 1110] : []) {
	await sleep(pause);
	assert.equal(await locks.using(0, ({ valid }) => valid), true);
}
