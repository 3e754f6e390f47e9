// Declares tests that run on the stand-ins and on the mount in $M, so that the two cannot drift apart.
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { test } from "node:test";

import { FakeLocks, FakeSlots, Locks, Slots } from "../../../../fs/node/lockfs.js";

export const aborted = (signal) => signal.aborted || once(signal, "abort");

/** `revoke` blocks the event loop, and `revocation` is a pattern for the cause of that loss. */
export function both(name, body) {
	test(`fake: ${name}`, () => {
		const locks = new FakeLocks({ keepValues: true });
		const revoke = (key) => locks.revoke(key);
		return body({ locks, slots: new FakeSlots(1), revoke, revocation: "it was revoked" });
	});
	test(`mounted: ${name}`, () => {
		const top = mkdtempSync(`${process.env.M}/node`);
		return body({
			locks: new Locks(`${top}/keys`, { keepValues: true }),
			slots: new Slots(`${top}/slots`, 1),
			revoke: (key) => execFileSync(process.env.BIN, ["revoke", `${top}/keys/${key}`]),
			revocation: "revoked by \\S+ on \\S+",
		});
	});
}
