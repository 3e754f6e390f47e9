// Takes a lock, waits for the file $T/downgraded, and then releases the lock just as it is lost.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks, LostError } from "../../../../fs/node/lockfs.js";

const { BIN, M, T } = process.env;
const locks = new Locks(`${M}/orders`);
const lock = await locks.acquire("a");
fs.writeFileSync(`${T}/held`, "");
while (!fs.existsSync(`${T}/downgraded`)) await sleep(10);

await Promise.all(Array.from({ length: 50 }, (_, key) => locks.using(key, () => {})));
execFileSync(BIN, ["revoke", `${M}/orders/a`]);
await assert.rejects(lock.release(), LostError);
