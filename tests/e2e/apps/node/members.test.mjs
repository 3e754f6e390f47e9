// Tests of register, watchAll and observeAll, with the mount point in $M.
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import fs from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { BusyError, keyName, Locks, LostError } from "../../../../fs/node/lockfs.js";
import { both } from "./fixtures.mjs";
import { awaitKeys, eventually } from "./waits.mjs";

const run = promisify(execFile);
const newDirectory = () => fs.mkdtempSync(`${process.env.M}/node`);
const keysOf = async (locks) => {
	for await (const members of locks.observeAll()) return [...members.keys()];
};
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

both("a change that was undone is no news to an iterator that missed it", async ({ locks }) => {
	await write(locks, "a", "1");
	const [slow, fast] = [locks.watchAll(), locks.watchAll()];
	await next(slow);
	await next(fast);
	for (const [key, value] of Object.entries({ a: "2", b: "2" }).concat([
		["a", "1"],
		["b", ""],
	])) {
		await write(locks, key, value);
		await next(fast);
	}
	const waiting = next(slow);
	await write(locks, "c", "3");
	assert.deepEqual([...(await waiting).keys()].sort(), ["a", "c"]);
	await Promise.all([slow.return(), fast.return()]);
});

both("a change decodes none of the other values", async ({ locks }) => {
	await write(locks, "other", "unchanged");
	const states = locks.watchAll();
	await next(states);
	const from = Buffer.from;
	const decoded = [];
	Buffer.from = (source, ...rest) => {
		decoded.push(source);
		return from.call(Buffer, source, ...rest);
	};
	try {
		await write(locks, "a", "new");
		decoded.splice(decoded.indexOf("new"), 1); // That was setValue.
		await next(states);
	} finally {
		Buffer.from = from;
	}
	assert.deepEqual([decoded.includes("new"), decoded.includes("unchanged")], [true, false]);
	await states.return();
});

both("a report can be longer than one read", async ({ locks }) => {
	const value = Buffer.alloc(60_000, "end\n");
	for (const key of ["a", "b", "c"]) await write(locks, key, value);
	const states = locks.watchAll();
	assert.deepEqual([...(await next(states)).values()], [value, value, value]);
	await states.return();
});

test("a follower notices that a link has a new target", async () => {
	const top = newDirectory();
	for (const name of ["old", "new"]) await write(new Locks(`${top}/${name}`), name, "1");
	const link = `${fs.mkdtempSync(`${process.env.T}/node`)}/current`;
	fs.symlinkSync(`${top}/old`, link);
	const states = new Locks(link, { lazy: true }).watchAll();
	assert.deepEqual([...(await next(states)).keys()], ["old"]);
	fs.symlinkSync(`${top}/new`, `${link}.next`);
	fs.renameSync(`${link}.next`, link);
	assert.deepEqual([...(await next(states)).keys()], ["new"]);
	await states.return();
});

both("a member is listed until it is closed", async ({ locks }) => {
	const value = Buffer.from("a b\n\\ data=\xff", "latin1");
	const registration = locks.register("web:1", value);
	assert.match(registration.error.message, /not been registered yet/);
	const members = await awaitKeys(locks, ["web:1"]);
	const [{ host, token, mode }] = (await locks.status("web:1")).holders;
	assert.equal(mode, "ex");
	assert.deepEqual(members.get("web:1"), { value, host, pid: process.pid, token });
	await eventually(() => registration.error === null);

	await registration[Symbol.asyncDispose ?? Symbol.for("Symbol.asyncDispose")]();
	await awaitKeys(locks, []);
	assert.equal(String(await locks.readValue("web:1")), "");
	assert.match(registration.error.message, /closed/);
	await registration.close();
});

both("register refuses invalid arguments", ({ locks }) => {
	assert.throws(() => locks.register("", "up"), RangeError);
	assert.throws(() => locks.register("a", ""), /must not be empty/);
	assert.throws(() => locks.register("a", 80), TypeError);
	assert.throws(() => locks.register("a", "up", { ttl: 0 }), RangeError);
	assert.throws(() => locks.register("a", "up", { check: true }), /must be a function/);
	assert.throws(() => locks.register("a", "up", { timeout: 1 }), /the options can be/);
});

both("a member excludes the locks on its own key only", async ({ locks }) => {
	const registration = locks.register("a", "up", { ttl: Infinity });
	await awaitKeys(locks, ["a"]);
	await assert.rejects(locks.acquire("a", { shared: true, timeout: 0 }), BusyError);
	await locks.using("b", () => {});
	await locks.usingDirectory(() => {});

	const waiting = locks.acquire("a");
	await registration.close();
	await (await waiting).release();
});

both("a member waits for its name, and warns once for each reason", async ({ locks }) => {
	const warnings = [];
	const noteWarning = ({ message }) => warnings.push(message.replace(/.*\/taken: /, ""));
	process.on("warning", noteWarning);
	const lock = await locks.acquire("taken");
	let checks = 0;
	const registration = locks.register("taken", "up", { ttl: 2000, check: () => ++checks });
	await eventually(() => registration.error instanceof BusyError);
	const enough = checks + 2;
	await eventually(() => checks >= enough);
	assert.deepEqual(warnings, ["the name is taken"]);
	await lock.release();
	await awaitKeys(locks, ["taken"]);
	await registration.close();

	await write(locks, "taken", "a setting");
	const refused = locks.register("taken", "up");
	await eventually(() => /has a stored value/.test(warnings.at(-1)));
	assert.match(refused.error.message, /has a stored value/);
	await refused.close();
	assert.equal(String(await locks.readValue("taken")), "a setting");
	process.off("warning", noteWarning);
});

both("a member is listed only while its check passes", async ({ locks }) => {
	let hungSignal;
	let check = () => false;
	const registration = locks.register("a", "up", { ttl: 400, check: (context) => check(context) });
	await eventually(() => /its check fails$/.test(registration.error?.message));
	assert.deepEqual(await keysOf(locks), []);

	for (const [failingCheck, reason] of [
		[async () => 0, /its check fails$/],
		[() => assert.fail("thrown"), /thrown/],
		[() => Promise.reject(new Error("rejected")), /rejected/],
		[({ signal }) => new Promise(() => (hungSignal ??= signal)), /not returned within the TTL/],
	]) {
		check = async () => true;
		await awaitKeys(locks, ["a"]);
		check = failingCheck;
		await eventually(() => reason.test(registration.error?.message));
		await awaitKeys(locks, []);
	}
	assert.equal(hungSignal.aborted, true);
	check = () => true;
	await awaitKeys(locks, ["a"]);
	await registration.close();
});

both("a revoked member returns with a new token", async ({ locks, revoke }) => {
	const registration = locks.register("a", "up");
	const { token } = (await awaitKeys(locks, ["a"])).get("a");
	revoke("a");
	await eventually(async () => (await locks.status("a")).holders[0]?.token > token);
	await registration.close();
});

both("a signal closes a registration", async ({ locks }) => {
	const controller = new AbortController();
	let checks = 0;
	const check = () => ++checks;
	const unborn = locks.register("b", "up", { signal: AbortSignal.abort(), check });
	locks.register("a", "up", { signal: controller.signal });
	await awaitKeys(locks, ["a"]);
	controller.abort();
	await awaitKeys(locks, []);
	assert.match(unborn.error.message, /closed/);
	assert.equal(checks, 0);
});

test("a blocked event loop takes a member off the list until it runs again", async () => {
	const directory = newDirectory();
	const locks = new Locks(directory);
	const registration = locks.register("a", "up", { ttl: 1000 });
	await awaitKeys(locks, ["a"]);
	const script = 'while grep -q name=a "$0/.lock@nl,values"; do sleep 0.05; done';
	execFileSync("sh", ["-c", script, directory], { timeout: 100_000 });
	await awaitKeys(locks, ["a"]);
	await registration.close();
});

for (const ending of ["exit", "terminate"]) {
	test(`a member leaves with its program: ${ending}`, async () => {
		const directory = newDirectory();
		const program = fileURLToPath(new URL("member-endings.mjs", import.meta.url));
		await run("node", [program, directory, ending], { timeout: 100_000 });
		await awaitKeys(new Locks(directory), []);
	});
}
