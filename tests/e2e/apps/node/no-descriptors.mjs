// Campaigns while the application uses all of the process's descriptors, and frees them later.
import assert from "node:assert/strict";
import { closeSync, openSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

/** @param {() => Locks} open */
async function campaignWithoutDescriptors(open) {
	const descriptors = [];
	assert.throws(() => {
		for (;;) descriptors.push(openSync("/dev/null", "r"));
	}, /EMFILE/);
	const leaders = open();
	const elected = leaders.lead("a", ({ setValue }) => setValue("address").then(() => "led"));
	// An ordinary request shows that the candidate has met the shortage too.
	await assert.rejects(leaders.acquire("b"), /EMFILE/);
	assert.equal(await Promise.race([elected, sleep(500, "waiting")]), "waiting");
	for (const fd of descriptors) closeSync(fd);
	assert.equal(await elected, "led");
}

const open = (name) => new Locks(`${process.env.M}/${name}`, { lazy: true });
await campaignWithoutDescriptors(() => open("first")); // Not even the package's threads can start.
// This lock keeps the channel open, whose descriptors would otherwise become free.
await open("first").using("c", () => campaignWithoutDescriptors(() => open("second")));
