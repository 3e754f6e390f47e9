// Takes locks on $M after a deployment has deleted the working directory, which must be empty.
import assert from "node:assert/strict";
import { rmdirSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

const hasThreads = process.argv[2] === "warm";
const locks = new Locks(`${process.env.M}/orders`, { lazy: true });
if (hasThreads) await locks.using("first", () => {});
rmdirSync(process.cwd());

if (!hasThreads) {
	await assert.rejects(locks.acquire("a"), /LockError.*working directory is gone/);
	process.chdir("/");
}
const write = (_, key) => locks.using(key, ({ setValue }) => setValue("x"));
await Promise.all(Array.from({ length: 100 }, write));

// An idle feed starts to close after a second, and the next one must wait for its thread.
for (const pause of hasThreads ? [1010, 1060, 1110] : []) {
	await sleep(pause);
	assert.equal(await locks.using("b", ({ valid }) => valid), true);
}
