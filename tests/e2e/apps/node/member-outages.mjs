// Keeps members and their follower through outages, for node_members_test.go. It prints what the
// test has to do to the daemon in $M next.
import assert from "node:assert/strict";
import { stat } from "node:fs/promises";

import { Locks, NotMountedError } from "../../../../fs/node/lockfs.js";
import { awaitKeys, eventually } from "./waits.mjs";

process.emitWarning = () => {}; // The test expects only the steps, and any failed assertion.

const locks = new Locks(`${process.env.M}/web`, { lazy: true });
const states = locks.observeAll();
const next = async () => (await states.next()).value;
const register = (key) => locks.register(key, "up", { ttl: 600_000 });

/** Skips the states that are still on their way. */
async function awaitOutage() {
	for (;;) {
		const members = await next();
		if (members === null) return;
		assert.ok(members.has("a"), "the member was missing before the outage");
	}
}

/** Checks that no list is without the member, and returns once it has registered again. */
async function awaitReturn(formerToken) {
	for (;;) {
		const members = await next();
		if (members === null) continue;
		assert.ok(members.has("a"), "the member was missing after the outage");
		if (members.get("a").token > formerToken) return members.get("a").token;
	}
}

const registration = register("a");
assert.equal(await next(), null);
await eventually(() => registration.error instanceof NotMountedError);
console.log("start");
let { token } = (await awaitKeys(locks, ["a"])).get("a");
await awaitReturn(0n);

for (const outage of ["stop", "kill"]) {
	await eventually(() => registration.error === null);
	console.log(outage);
	await awaitOutage();
	await eventually(() => registration.error !== null);
	console.log("start");
	token = await awaitReturn(token);
}

// There are more members than libuv has threads.
const keys = ["b", "c", "d", "e", "f"];
const others = keys.map(register);
await awaitKeys(locks, ["a", ...keys]);
console.log("pause");
await awaitOutage();
for await (const members of locks.observeAll()) {
	assert.equal(members, null);
	break;
}
await Promise.all([...others, register("late")].map(({ close }) => close()));
await stat("/");
console.log("continue");
await awaitKeys(locks, ["a"]);

await states.return();
await registration.close();
console.log("done");
