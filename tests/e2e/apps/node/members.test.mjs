// Tests of watchAll and observeAll, with the mount point in $M.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { Roster } from "../../../../fs/node/lib/roster.js";
import { keyName, LostError } from "../../../../fs/node/lockfs.js";
import { both } from "./fixtures.mjs";

const next = async (iterator) => (await iterator.next()).value;
const write = (locks, key, value) => locks.using(key, ({ setValue }) => setValue(value));

both("values are listed by key", async ({ locks }) => {
	const states = locks.watchAll();
	const expected = new Map();
	assert.deepEqual(await next(states), expected);
	const value = Buffer.from("x=\\012 \xff\r\nvalue name=forged data=1\n", "latin1");
	for (const key of ["plain", ".lock", "__proto__", "a b/ü%41+"]) {
		await write(locks, key, value);
		expected.set(key, value);
		const state = await next(states);
		assert.deepEqual(state, expected);
		state.get(key).fill(0); // It is the caller's own.
		await write(locks, key, value); // no change
	}

	await write(locks, "k".repeat(300), "long");
	expected.set(keyName("k".repeat(300)), Buffer.from("long"));
	assert.deepEqual(await next(states), expected);
	await write(locks, "plain", "");
	expected.delete("plain");
	assert.deepEqual(await next(states), expected);
	await states.return();
});

both("members are the holders that have set their value", async ({ locks }) => {
	const states = locks.observeAll();
	for (const mode of ["ex", "pw"]) {
		assert.deepEqual(await next(states), new Map());
		await locks.using("web:1", { mode }, async ({ setValue, token }) => {
			for await (const members of locks.observeAll()) {
				assert.deepEqual(members, new Map());
				break;
			}
			await setValue("address");
			const [{ host }] = (await locks.status("web:1")).holders;
			const member = { value: Buffer.from("address"), host, pid: process.pid, token };
			assert.deepEqual(await next(states), new Map([["web:1", member]]));
		});
	}
	await states.return();
});

both("a revoked member leaves", async ({ locks, revoke }) => {
	const lock = await locks.acquire("a");
	await lock.setValue("address");
	const states = locks.observeAll();
	assert.deepEqual([...(await next(states)).keys()], ["a"]);
	revoke("a");
	assert.deepEqual(await next(states), new Map());
	await states.return();
	await assert.rejects(lock.release(), LostError);
});

both("a signal ends a wait", async ({ locks }) => {
	const controller = new AbortController();
	const states = locks.watchAll({ signal: controller.signal });
	await next(states);
	const waiting = states.next();
	controller.abort();
	assert.equal((await waiting).done, true);
});

test("the roster plays the scenarios of all languages", () => {
	const file = new URL("../../../../fs/client/testdata/rosters.json", import.meta.url);
	for (const [name, steps] of Object.entries(JSON.parse(readFileSync(file, "utf8")))) {
		const roster = new Roster();
		for (const { at, outage, risk, present, listed } of steps) {
			if (outage) roster.noteOutage();
			if (risk) roster.noteRisk();
			const members = new Map(Object.entries(present).map(([key, token]) => [key, { token }]));
			const result = roster.update(members, { now: at * 1000, sessionTTL: 10_000 });
			const tokens = result && Array.from(result, ([key, { token }]) => [key, token]);
			assert.deepEqual(tokens && Object.fromEntries(tokens), listed, `${name}, at ${at} s`);
		}
	}
});
