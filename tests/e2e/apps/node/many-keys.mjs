// Holds many keys together. The arguments are their number, and the number of paths by which it
// reaches their directory. To the package, each path is another directory.
import assert from "node:assert/strict";
import { mkdirSync, symlinkSync } from "node:fs";

import { BusyError, Locks } from "../../../../fs/node/lockfs.js";

const [keyCount, directoryCount] = process.argv.slice(2).map(Number);
mkdirSync(`${process.env.M}/orders`);

function open(_, number) {
	const link = `${process.env.T}/orders${number}`;
	symlinkSync(`${process.env.M}/orders`, link);
	return new Locks(link, { lazy: true });
}

const directories = Array.from({ length: directoryCount }, open);
const acquire = (key, options) => directories[key % directoryCount].acquire(key, options);

const locks = await Promise.all(Array.from({ length: keyCount }, (_, key) => acquire(key)));
for (const key of [0, keyCount - 1]) {
	await assert.rejects(acquire(key, { timeout: 0 }), BusyError);
	await locks[key].setValue("paid");
}
await Promise.all(locks.map((lock) => lock.release()));

const next = await acquire(0);
assert.equal(String(next.value), "paid");
await next.release();
