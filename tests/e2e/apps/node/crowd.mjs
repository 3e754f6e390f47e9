// Makes many requests for a held key at once, and checks that all are granted, in order.
// The arguments are their number, and how many of them the daemon must list as waiting.
import assert from "node:assert/strict";
import fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

const [count, listedCount] = process.argv.slice(2).map(Number);
const listing = `${process.env.M}/.lockfs/waiting/orders/a`;
const locks = new Locks(`${process.env.M}/orders`);

const first = await locks.acquire("a");
const numbers = Array.from({ length: count }, (_, number) => number);
const served = [];
const requests = numbers.map((number) => locks.using("a", () => served.push(number)));
while (!fs.existsSync(listing) || fs.readdirSync(listing).length < listedCount) await sleep(20);
for (let round = 0; round < count; round++) await locks.using("free", () => {});
await first.release();
await Promise.all(requests);
assert.deepEqual(served, numbers);
