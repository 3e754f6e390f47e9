// Checks that many requests at a time need no more threads than a single one.
import assert from "node:assert/strict";

import { Locks } from "../../../../fs/node/lockfs.js";

let threadCount = 0;
process.on("worker", () => threadCount++);

const locks = new Locks(`${process.env.M}/orders`);
const write = (lock) => lock.setValue("x");
// The first lock keeps the feed open.
await locks.using("first", async () => {
	for (let wave = 0; wave < 20; wave++) {
		await Promise.all(Array.from({ length: 30 }, (_, key) => locks.using(key, write)));
	}
});
assert.equal(threadCount, 3);
