// Requests more keys together than the daemon has room for.
import assert from "node:assert/strict";

import { Locks } from "../../../../fs/node/lockfs.js";

const locks = new Locks(`${process.env.M}/orders`);
const keys = Array.from({ length: 1000 }, (_, key) => key);
await Promise.all(keys.map((key) => locks.using(key, () => {})));

// If the keys stay held, the rest must be refused in the end.
if (process.argv[2] === "hold") {
	const results = await Promise.allSettled(keys.map((key) => locks.acquire(key)));
	const refusal = results.find(({ status }) => status === "rejected");
	assert.match(refusal.reason.message, /a lock limit was reached/);
	await Promise.all(results.map(({ value }) => value?.release()));
}
