// Holds a lock while the daemon has no client memory left, and checks that the package stays idle.
import assert from "node:assert/strict";
import fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

const directory = `${process.env.M}/orders`;

function countReads() {
	return Number(/syscr: (\d+)/.exec(fs.readFileSync("/proc/self/io", "utf8"))[1]);
}

// The memory must be full before the feed is read, because a waiting read has its own share.
const locks = new Locks(directory);
const descriptors = [];
assert.throws(() => {
	for (;;) descriptors.push(fs.openSync(`${directory}/.lock`, "r"));
}, /ENOMEM/);
// This is enough for a channel, but not for a waiting read.
for (const fd of descriptors.splice(0, 80)) fs.closeSync(fd);

await locks.using("a", async () => {
	const startedAt = performance.now();
	const readsBefore = countReads();
	await sleep(1000);
	const reads = countReads() - readsBefore;
	const seconds = (performance.now() - startedAt) / 1000;
	assert.ok(reads / seconds < 300, `${reads} reads in ${seconds} s`); // Load only lowers the rate.
});
