// Checks that many requests at a time need no more threads than a single one.
import assert from "node:assert/strict";

import { Locks } from "../../../../fs/node/lockfs.js";

let threadCount = 0;
process.on("worker", () => threadCount++);

const locks = new Locks(`${process.env.M}/orders`);
await Promise.all(Array.from({ length: 500 }, (_, key) => locks.using(key, () => {})));
assert.equal(threadCount, 3);
