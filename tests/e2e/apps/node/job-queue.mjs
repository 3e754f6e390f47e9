// Sends a migration's steps and a stranger's orders through one p-queue, whose path is the argument.
// That queue starts each job in the context of the one before.
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";

import { Locks } from "../../../../fs/node/lockfs.js";

const { default: PQueue } = await import(process.argv[2]);
const queue = new PQueue({ concurrency: 1 });
const orders = new Locks(`${process.env.M}/orders`);
const progress = new EventEmitter();

const tryOrder = (locks) =>
	queue.add(() => locks.using("7", { timeout: 0 }, () => "granted").catch((error) => error.name));

const stranger = once(progress, "begun").then(() => tryOrder(orders));
await orders.usingDirectory(async (tenant) => {
	const firstStep = tryOrder(tenant);
	progress.emit("begun");
	assert.equal(await firstStep, "granted");
	assert.equal(await tryOrder(tenant), "granted");
	assert.equal(await stranger, "BusyError");
});
assert.equal(await tryOrder(orders), "granted");
