// Tests of the calls for coordination, with the mount point in $M. Those declared with `both`
// run on the mount and on the stand-ins, so that the two cannot drift apart.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { execFile } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import {
	BusyError,
	DeadlockError,
	FakeLocks,
	FakeSlots,
	Locks,
	LockTimeoutError,
	LostError,
	NotMountedError,
	Slots,
} from "../../../../fs/node/lockfs.js";

const slotWarnings = [];
process.on("warning", (warning) => {
	assert.match(warning.message, /slots, not/); // Others are for leaked listeners and descriptors.
	slotWarnings.push(warning.message);
});

const run = promisify(execFile);
const lockfs = (...args) => run(process.env.BIN, args);
const peerPath = fileURLToPath(new URL("peer.mjs", import.meta.url));
const peer = (...args) => run("node", [peerPath, ...args]);
const aborted = (signal) => signal.aborted || once(signal, "abort");
const next = async (iterator) => (await iterator.next()).value;
const write = (locks, key, value) => locks.using(key, ({ setValue }) => setValue(value));
const isValid = (locks, key) => locks.using(key, ({ valid }) => valid);
const fail = () => Promise.reject(new URIError());

async function eventually(condition) {
	while (!(await condition())) await sleep(5); // The Go test has the time limit.
}

const awaitWaiters = (locks, key, count) =>
	eventually(async () => (await locks.status(key)).waiters === count);

async function isGranted(request) {
	try {
		await (await request).release();
		return true;
	} catch (error) {
		assert.ok(error instanceof BusyError, error);
		return false;
	}
}

const isFree = (locks, key, mode) => isGranted(locks.acquire(key, { mode, timeout: 0 }));

function mounted(name, body) {
	test(`mounted: ${name}`, () => {
		const top = fs.mkdtempSync(`${process.env.M}/node`);
		return body({
			top,
			locks: new Locks(`${top}/tenant/orders`),
			keeper: new Locks(`${top}/kept`, { keepValues: true }),
			slots: new Slots(`${top}/slots`, 2),
			revoke: (key) => lockfs("revoke", `${top}/tenant/orders/${key}`),
			revokeDirectory: () => lockfs("revoke", `${top}/tenant/orders`),
			revokeSlot: (slot) => lockfs("revoke", `${top}/slots/${slot}`),
		});
	});
}

function both(name, body) {
	test(`fake: ${name}`, () => {
		const locks = new FakeLocks();
		const slots = new FakeSlots(2);
		return body({
			locks,
			keeper: new FakeLocks({ keepValues: true }),
			slots,
			revoke: (key) => locks.revoke(key),
			revokeDirectory: () => locks.revokeDirectory(),
			revokeSlot: (slot) => slots.revoke(slot),
		});
	});
	mounted(name, body);
}

both("failed work ends with the release of a wrapper", async ({ keeper }) => {
	const acquire = keeper.acquire.bind(keeper);
	let releaseCount = 0;
	keeper.acquire = async (...args) => {
		const lock = await acquire(...args);
		return { ...lock, release: () => lock.release().then(() => releaseCount++) };
	};
	await assert.rejects(keeper.using("a", fail), URIError);
	assert.equal(releaseCount, 1);
	assert.equal(await isValid(keeper, "a"), false);
});

both("a reader can write after a conversion", async ({ keeper }) => {
	const bystander = await keeper.acquire("a", { mode: "nl" });
	await keeper.using("a", { shared: true }, async (lock) => {
		await lock.convert("ex");
		for (const value of ["a long value", "short", "", "last"]) {
			await lock.setValue(value);
			assert.equal(String(await keeper.readValue("a")), value);
		}
	});
	await bystander.release();
});

// Directories

both("a directory admits only its sublocks", async ({ locks }) => {
	let outsider;
	const released = await locks.usingDirectory(async (directory) => {
		assert.equal(await isFree(locks, "a"), false);
		outsider = locks.using("a", () => {});
		await aborted(directory.wanted);
		await directory.usingAll(["a", "b"], async () => {
			assert.equal(await isFree(directory, "b"), false);
			assert.equal(await isFree(locks, "c"), false);
		});
		return directory;
	});
	await outsider;
	await assert.rejects(released.acquire("a"), /was released/);
});

both("another job of a leader does not pass a directory", ({ locks, keeper }) =>
	keeper.lead("leader", async () => {
		const directory = await locks.acquireDirectory();
		assert.equal(await isFree(locks, "a"), false);
		await directory.release();
		await locks.using("a", () => assert.rejects(locks.acquireDirectory({ timeout: 0 }), BusyError));
	}),
);

both("the other ways to pass a directory show the sublock", async ({ locks }) => {
	const refusal = { name: "TypeError", message: /directory\.using\(key, work\)/ };
	await assert.rejects(locks.usingDirectory({ inherit: true }, assert.fail), refusal);
	await locks.usingDirectory(({ run }) => assert.throws(() => run(assert.fail), refusal));
	await locks.usingAll(["a"], ({ run }) => assert.throws(() => run(assert.fail), refusal));
});

both("a callback that waits for its own lock is shown the sublock", async ({ locks, keeper }) => {
	const refusal = { name: "DeadlockError", message: /directory\.using\(key, work\)/ };
	let stranger;
	const outside = AsyncResource.bind(() => locks.using("a", () => "granted"));
	const waitForKeys = () =>
		locks.usingDirectory({ shared: true }, async () => {
			const reader = await locks.acquire("c", { shared: true });
			stranger = outside();
			await Promise.all([
				assert.rejects(locks.using("b", assert.fail), refusal),
				assert.rejects(reader.convert("ex"), refusal),
			]);
			await reader.release();
		});
	const waitForDirectory = () =>
		keeper.using("a", () => assert.rejects(keeper.usingDirectory(assert.fail), refusal));
	await Promise.all([waitForKeys(), waitForDirectory()]);
	assert.equal(await stranger, "granted");
});

both("a lost directory has no new sublocks", async ({ locks, revokeDirectory }) => {
	const directory = await locks.acquireDirectory();
	assert.ok(await isFree(directory, "a"));
	await revokeDirectory();
	await aborted(directory.signal);
	await assert.rejects(directory.acquire("a"), LostError);
	await assert.rejects(directory.release(), LostError);
});

mounted("sublocks reach a subdirectory", ({ top, locks }) =>
	new Locks(top, { keepValues: true }).usingDirectory({ inherit: false }, async ({ within }) => {
		assert.equal(await isFree(locks, "a"), false);
		assert.ok(await isFree(within(locks), "a"));
	}),
);

both("a sublock passes the keys that wait for its directory", async ({ locks }) => {
	const directory = await locks.acquireDirectory();
	assert.ok(directory.token > 0n);
	await directory.setValue("migrated");
	assert.equal(await isFree(locks, "a", "pr"), false);

	const served = [];
	const outsider = locks.using("a", () => served.push("outsider"));
	await aborted(directory.wanted);
	await directory.using("a", () => served.push("holder"));
	await directory.convert("pr");
	assert.equal(await isFree(locks, "b"), false);
	await directory.release();
	await outsider;
	assert.deepEqual(served, ["holder", "outsider"]);
});

both(
	"a directory waits for keys, whose holders can nest more",
	async ({ locks, revokeDirectory }) => {
		const requestDirectory = AsyncResource.bind(() => locks.acquireDirectory());
		let request;
		await locks.using("a", { shared: true }, async ({ wanted }) => {
			assert.ok(await isGranted(locks.acquireDirectory({ shared: true, timeout: 0 })));
			assert.equal(await isGranted(locks.acquireDirectory({ timeout: 0 })), false);
			request = requestDirectory();
			await aborted(wanted);
			await locks.using("b", () => {});
		});

		const directory = await request;
		await revokeDirectory();
		await assert.rejects(directory.release(), LostError);
	},
);

mounted("a new tenant becomes a directory, and its objects keep one order", async ({ top }) => {
	const tenant = () => new Locks(`${top}/new/acme`, { lazy: true });
	assert.ok(await tenant().usingDirectory(({ within }) => isFree(within(tenant()), "a")));
	fs.rmdirSync(`${top}/new/acme`);
	await tenant().usingDirectory(() => {});
	assert.ok(fs.statSync(`${top}/new/acme`).isDirectory());

	const numbers = [...Array(30).keys()];
	const served = [];
	await Promise.all(numbers.map((number) => tenant().using("a", () => served.push(number))));
	assert.deepEqual(served, numbers);
});

both("a timeout says what was in the way", async ({ locks }) => {
	// On a busy machine, the explanation can come too late.
	const timesOutWith = (pattern, request) =>
		eventually(async () => {
			const error = await request({ timeout: 20 }).then(assert.fail, (error) => error);
			assert.ok(error instanceof LockTimeoutError, error);
			if (error.message.endsWith(": timed out waiting for the lock")) return false;
			assert.match(error.message, pattern);
			return true;
		});
	const directory = await locks.acquireDirectory({ shared: true });
	await timesOutWith(/; the directory \S+ is held in PR by/, (options) =>
		locks.acquire("b", options),
	);
	await directory.release();

	const key = await locks.acquire("a");
	await timesOutWith(RegExp(`; it is held in EX by .*:${process.pid}/`), (options) =>
		locks.acquire("a", options),
	);
	await timesOutWith(/\/a is held in EX by/, (options) => locks.acquireDirectory(options));
	await key.release();
});

// The blocking AST

both("a holder hears of waiters, also of earlier ones", async ({ locks }) => {
	const first = await locks.acquire("a");
	assert.equal(await isFree(locks, "a"), false);
	assert.equal(first.wanted.aborted, false);
	const second = locks.using("a", ({ wanted }) => aborted(wanted));
	const third = locks.using("a", ({ wanted }) => wanted.aborted);
	await aborted(first.wanted);
	await awaitWaiters(locks, "a", 2);
	assert.equal(first.signal.aborted, false);
	await first.release();
	await second;
	assert.equal(await third, false);
});

both("wanted describes the new mode, and also reports a loss", async ({ locks, revoke }) => {
	const lock = await locks.acquire("a");
	const reader = locks.using("a", { shared: true }, () => {});
	await aborted(lock.wanted);
	await lock.convert("pr");
	await reader;
	assert.equal(lock.wanted.aborted, false);

	const writer = locks.acquire("a");
	await aborted(lock.wanted);
	await lock.convert("cr");
	await aborted(lock.wanted);
	await lock.release();

	const { wanted, release } = await writer;
	await revoke("a");
	await aborted(wanted);
	await assert.rejects(release(), LostError);
});

// Modes and conversion

both("a conversion from CR reads the value again", async ({ locks }) => {
	await locks.using("a", { mode: "cr" }, async (lock) => {
		await locks.using("a", { mode: "pw" }, ({ setValue }) => setValue("new"));
		await lock.convert("pr");
		assert.equal(lock.value.toString(), "new");
	});
});

both("the six modes exclude each other as in OpenVMS", async ({ locks }) => {
	const table = {
		nl: "yyyyyy",
		cr: "yyyyy-",
		cw: "yyy---",
		pr: "yy-y--",
		pw: "yy----",
		ex: "y-----",
	};
	for (const [mode, expected] of Object.entries(table)) {
		const lock = await locks.acquire("a", { mode: mode.toUpperCase() });
		let row = "";
		for (const other of Object.keys(table)) row += (await isFree(locks, "a", other)) ? "y" : "-";
		assert.deepEqual([lock.mode, row], [mode, expected]);
		await lock.release();
	}
	await assert.rejects(locks.acquire("a", { mode: "read" }), RangeError);
	await assert.rejects(locks.acquire("a", { mode: "ex", shared: true }), /contradicts/);
});

both("a conversion refreshes the value and the token", async ({ locks }) => {
	const lock = await locks.acquire("a", { mode: "nl" });
	for (const value of ["theirs", "", "longer than before"]) {
		const other = await locks.acquire("a");
		await other.setValue(value);
		const converted = lock.convert("ex");
		await other.release();
		await converted;
		assert.deepEqual([lock.mode, String(lock.value), lock.valid], ["ex", value, true]);
		assert.ok(lock.token > other.token);

		await Promise.all([lock.setValue("ours"), lock.convert("pr")]);
		assert.deepEqual([lock.mode, String(lock.value), lock.token], ["pr", "ours", 0n]);
		await assert.rejects(lock.setValue("x"), /shared/);
		await lock.convert("cr");
		await lock.convert("nl");
		assert.equal(lock.value.length, 0);
		assert.equal(await locks.using("a", { mode: "nl" }, ({ value }) => value.length), 0);
	}
	await lock.release();
	await assert.rejects(lock.convert("ex"), /released/);
});

both("a failed conversion keeps the old mode", async ({ locks }) => {
	const lock = await locks.acquire("a", { shared: true });
	const other = await locks.acquire("a", { shared: true });
	await assert.rejects(lock.convert("ex", { timeout: 0 }), BusyError);
	await assert.rejects(lock.convert("ex", { signal: other.wanted }), /wants the lock/);
	await assert.rejects(lock.convert("ex", { timeout: 30 }), LockTimeoutError);
	await other.release();
	assert.equal(lock.mode, "pr");
	await locks.using("a", { shared: true }, () => {});
	assert.equal(await isFree(locks, "a", "cw"), false);
	await lock.release();
});

both("a release or a loss ends a waiting conversion", async ({ locks }) => {
	const read = () => locks.acquire("a", { shared: true });
	const [released, other] = await Promise.all([read(), read()]);
	const withdrawn = assert.rejects(released.convert("ex"), /released/);
	await aborted(other.wanted);
	await released.release();
	await withdrawn;

	const expiring = locks.using("a", { shared: true, ttl: 300 }, ({ convert }) => convert("ex"));
	await assert.rejects(expiring, LostError);
	await other.release();
});

// Deadlocks

both("one of two upgrading readers is refused", async ({ locks }) => {
	const readers = await Promise.all([1, 2].map(() => locks.acquire("a", { shared: true })));
	const results = await Promise.allSettled(
		readers.map((lock) => lock.convert("ex").finally(lock.release)),
	);
	assert.equal(results.filter(({ reason }) => reason instanceof DeadlockError).length, 1);
	assert.deepEqual(readers.map(({ mode }) => mode).sort(), ["ex", "pr"]);
});

const nest = (locks, key) =>
	locks.using(key, { detectDeadlocks: true }, () => "granted").catch(({ name }) => name);

/** The other party locks b and then a, and returns its outcome. */
async function checkCycleIsBroken(locks, otherParty) {
	const startOtherParty = AsyncResource.bind(otherParty);
	let theirs;
	const outcome = await locks.using("a", async ({ wanted }) => {
		theirs = startOtherParty();
		await aborted(wanted);
		return nest(locks, "b");
	});
	assert.deepEqual([outcome, await theirs].sort(), ["DeadlockError", "granted"]);
}

both("a cycle of tasks is broken on request", async ({ locks }) => {
	await checkCycleIsBroken(locks, () => locks.using("b", () => nest(locks, "a")));
	assert.equal(await locks.using("a", () => nest(locks, "a")), "DeadlockError");
});

mounted("a cycle of processes is broken on request", ({ locks, top }) =>
	checkCycleIsBroken(locks, async () => (await peer("nest", `${top}/tenant/orders`)).stdout.trim()),
);

// Unfinished work

const dispose = Symbol.asyncDispose ?? Symbol.for("Symbol.asyncDispose");

both(
	"a key without a value starts as invalid, unless files are kept",
	async ({ locks, keeper }) => {
		assert.deepEqual([await isValid(locks, "a"), await isValid(keeper, "a")], [false, true]);
		for (let count = 1; count <= 3; count++) {
			await locks.using("a", ({ value, setValue }) => setValue(String(Number(value) + 1)));
			assert.deepEqual(
				[await isValid(locks, "a"), String(await locks.readValue("a"))],
				[true, `${count}`],
			);
		}
		await write(locks, "a", "");
		assert.equal(await isValid(locks, "a"), false);
	},
);

both("an error after a new key's first value marks it", async ({ locks }) => {
	await assert.rejects(
		locks.using("a", ({ setValue }) => setValue("half").then(fail)),
		URIError,
	);
	assert.deepEqual(
		[await isValid(locks, "a"), String(await locks.readValue("a"))],
		[false, "half"],
	);
});

both("a normal end, a reader's error and an opt-out mark nothing", async ({ keeper }) => {
	await assert.rejects(keeper.using("a", { invalidateOnError: false }, fail), URIError);
	await assert.rejects(keeper.using("a", { shared: true }, fail), URIError);
	await keeper.using("b", () =>
		assert.rejects(keeper.acquireAll(["a", "b"], { timeout: 0 }), BusyError),
	);
	await (await keeper.acquire("a"))[dispose]();
	await (await keeper.acquireAll(["a", "b"]))[dispose]();
	await keeper.lead("a", () => {});
	assert.equal(await isValid(keeper, "a"), true);
});

both("an error marks the value", async ({ locks, keeper }) => {
	const strict = { invalidateOnError: true };
	for (const each of [locks, keeper]) {
		for (const failing of [
			() => each.using("a", fail),
			() => each.using("a", ({ setValue }) => setValue("half").then(fail)),
			() => each.using("a", { mode: "pr" }, ({ convert }) => convert("ex").then(fail)),
			() => each.usingAll(["a", "b"], fail),
			() => each.lead("a", fail),
			async () => (await each.acquire("a", strict))[dispose]().then(fail),
			async () => (await each.acquireAll(["a"], strict))[dispose]().then(fail),
		]) {
			await write(each, "a", "repaired");
			assert.equal(await isValid(each, "a"), true);
			await assert.rejects(failing(), URIError);
			assert.equal(await isValid(each, "a"), false, String(failing));
		}
	}
});

both("an error marks a directory, but a slot only on request", async ({ locks, slots }) => {
	await assert.rejects(locks.usingDirectory(fail), URIError);
	assert.equal(await locks.usingDirectory(({ valid }) => valid), false);

	const other = await slots.acquire();
	for (const invalidateOnError of [undefined, true]) {
		await assert.rejects(slots.using({ invalidateOnError }, fail), URIError);
		assert.equal(await slots.using(({ valid }) => valid), !invalidateOnError);
	}
	await other.release();
});

both("a leader's value ends with its term, unless values are kept", async ({ locks, keeper }) => {
	for (const [each, expected] of [
		[locks, ["", false]],
		[keeper, ["address", true]],
	]) {
		let successor;
		await each.lead("a", async ({ setValue, wanted }) => {
			await setValue("address");
			successor = each.lead("a", ({ value, valid }) => [String(value), valid]);
			await aborted(wanted);
		});
		assert.deepEqual(await successor, expected);

		await each.lead("a", async (lock) => {
			await lock.setValue("address");
			await lock.convert("pr");
			assert.deepEqual([String(lock.value), lock.valid], expected);
		});
	}
	await write(locks, "a", "not the leader's");
	await locks.lead("a", () => {});
	assert.equal(String(await locks.readValue("a")), "not the leader's");
});

both("a canceled request marks nothing", async ({ keeper }) => {
	for (let turns = 0; turns < 40; turns++) {
		const stop = new AbortController();
		const ended = keeper
			.using("a", { signal: stop.signal }, () => {})
			.catch(({ name }) => assert.equal(name, "AbortError"));
		for (let turn = 0; turn < turns * 3; turn++) await new Promise(setImmediate);
		stop.abort();
		await ended;
		assert.equal(await isValid(keeper, "a"), true);
	}
});

mounted("an exit or an uncaught exception marks the value", async ({ keeper, top }) => {
	await peer("exit", `${top}/kept`);
	await assert.rejects(peer("throw", `${top}/kept`), /uncaught/);
	assert.deepEqual([await isValid(keeper, "exit"), await isValid(keeper, "throw")], [false, false]);
});

// Semaphores

both("a semaphore admits as many as it has slots", async ({ slots }) => {
	const held = [await slots.acquire(), await slots.acquire()];
	assert.deepEqual(held.map(({ slot }) => slot).sort(), [1, 2]);
	await assert.rejects(slots.acquire({ timeout: 0 }), BusyError);
	await assert.rejects(slots.acquire({ timeout: 50 }), LockTimeoutError);
	await assert.rejects(slots.acquire({ shared: true }), TypeError);
	await assert.rejects(held[0].convert("pr"), /always exclusive/);

	const numbers = [...Array(10).keys()];
	const served = [];
	const crowd = numbers.map((number) => slots.using(({ slot }) => served.push([number, slot])));
	await aborted(held[1].wanted);
	await held[1].release();
	await Promise.all(crowd);
	assert.deepEqual(
		served,
		numbers.map((number) => [number, held[1].slot]),
	);
	assert.ok(await isGranted(slots.acquire({ timeout: 0 })));
	await held[0].release();
});

both("a slot can be lost", async ({ slots, revokeSlot }) => {
	await assert.rejects(
		slots.using(({ slot }) => revokeSlot(slot)),
		LostError,
	);
	await assert.rejects(
		slots.using({ ttl: 100 }, ({ signal }) => aborted(signal)),
		LostError,
	);
});

mounted("slots are shared with lockfs run, and outlast their first TTL", async ({ slots, top }) => {
	const tryCommand = () => lockfs("run", "-n", "--slots", "2", `${top}/slots`, "true");
	const held = [await slots.acquire(), await slots.acquire()];
	const waiter = new Slots(`${top}/slots`, 3).acquire();
	await sleep(4500);
	await assert.rejects(tryCommand(), { code: 1 });

	await run("setfattr", ["-n", "user.lockfs.slots", "-v", "3", `${top}/slots`]);
	held.push(await waiter);
	assert.equal(held[2].slot, 3);
	await held.pop().release();
	await assert.rejects(slots.acquire({ timeout: 0 }), BusyError);
	for (const lock of held) await lock.release();
	await lockfs("run", "--slots", "3", `${top}/slots`, "true");
	await slots.using(() => {});
	assert.equal(slotWarnings.length, 1);
	assert.throws(() => new Slots(`${top}/slots`, 0), RangeError);
	await assert.rejects(new Slots("/proc/no-mount", 1, { lazy: true }).acquire(), NotMountedError);
});

// Status, values and leaders

both("status lists holders, and counts waiters", async ({ locks }) => {
	assert.deepEqual(await locks.status("a:1"), { holders: [], waiters: 0 });
	const lock = await locks.acquire("a:1");
	const readers = [1, 2].map(() => locks.acquire("a:1", { shared: true }));
	await awaitWaiters(locks, "a:1", 2);
	const [{ mode, pid, token, host, command, since }] = (await locks.status("a:1")).holders;
	assert.deepEqual([mode, pid, token], ["ex", process.pid, lock.token]);
	assert.ok(host && command && since.getTime() > 0);
	await lock.release();

	const held = await Promise.all(readers);
	assert.deepEqual(
		(await locks.status("a:1")).holders.map(({ mode }) => mode),
		["pr", "pr"],
	);
	for (const reader of held) await reader.release();
});

both("a renewal reaches every key of a set", async ({ locks }) => {
	const held = await locks.acquireAll(["a", "b"], { ttl: 3_600_000 });
	await assert.rejects(held.renew(0), RangeError);
	await held.renew(1).catch((error) => assert.ok(error instanceof LostError, error));
	await locks.usingAll(["a", "b"], () => {});
	await assert.rejects(held.release(), LostError);
});

both("a leader whose TTL expires is replaced, and campaigns again", async ({ locks }) => {
	let terms = 0;
	await locks.lead("a", { ttl: 3_600_000 }, async ({ renew }) => {
		terms++;
		if (terms === 1) {
			await renew(1);
			await locks.using("a", () => {});
		}
		await renew();
	});
	assert.equal(terms, 2);
});

both("watch yields the current value, and then each different one", async ({ keeper }) => {
	const stop = new AbortController();
	const values = keeper.watch("a:1", { signal: stop.signal });
	assert.equal(String(await next(values)), "");
	await write(keeper, "a:1", "one");
	assert.equal(String(await next(values)), "one");
	const pending = next(values);
	await write(keeper, "a:1", "one");
	await write(keeper, "a:1", "two");
	assert.equal(String(await pending), "two");

	const last = values.next();
	for await (const value of keeper.watch("a:1")) {
		assert.equal(String(value), "two");
		break;
	}
	stop.abort();
	assert.ok((await last).done);
});

mounted("watch follows the name, whatever becomes of its file", async ({ keeper, top }) => {
	const values = keeper.watch("a");
	await next(values);
	for (const [script, expected] of [
		["echo 5 >kept/a@ex,create", "5\n"],
		["echo 6 >kept/b; mv kept/b kept/a", "6\n"],
		["mv kept/a kept/b", ""],
		["mv kept/b kept/a", "6\n"],
		["rm -r kept", ""],
		["mkdir kept && echo 7 >kept/a", "7\n"],
	]) {
		await run("sh", ["-c", `cd ${top} && { ${script}; }`]);
		await eventually(async () => String(await next(values)) === expected);
	}
	await values.return();
});

mounted("calls that only look create nothing", async ({ top }) => {
	const locks = new Locks(`${top}/acme/orders`, { lazy: true });
	assert.deepEqual(await locks.status("a"), { holders: [], waiters: 0 });
	assert.equal(await locks.locked("a"), false);
	assert.equal(String(await locks.readValue("a")), "");
	for (const [states, expected] of [
		[locks.watch("a"), Buffer.alloc(0)],
		[locks.observe("a"), null],
		[locks.watchAll(), new Map()],
		[locks.observeAll(), new Map()],
	]) {
		assert.deepEqual(await next(states), expected);
		await states.return();
	}
	const slots = new Slots(`${top}/acme/slots`, 2, { lazy: true });
	assert.deepEqual(await slots.status(), { holders: [], waiters: 0 });
	assert.equal(fs.existsSync(`${top}/acme`), false);
});

mounted("keys leave no files, and those of others stay", async ({ top }) => {
	await run("sh", ["-c", "mkdir orders && : >orders/1 && echo 5 >orders/2"], { cwd: top });
	const orders = new Locks(`${top}/orders`);
	for (const key of [1, 2, 3, 4]) await orders.using(key, () => {});
	await eventually(() => fs.readdirSync(`${top}/orders`).sort().join() === "1,2");
});

mounted("a watch follows a directory that comes and goes", async ({ top }) => {
	const locks = new Locks(`${top}/acme/settings`, { lazy: true });
	const values = locks.watch("a");
	assert.equal(String(await next(values)), "");
	await run("sh", ["-c", "mkdir -p acme/settings && printf 1 >acme/settings/a"], { cwd: top });
	assert.equal(String(await next(values)), "1");

	const create = "mkdir -p new/settings && printf 1 >new/settings/a && mv new acme";
	for (const script of ["rm -r acme", create, "mv acme old", create]) {
		const change = next(values);
		await run("sh", ["-c", script], { cwd: top });
		assert.equal(String(await change), script === create ? "1" : "");
		assert.equal(fs.existsSync(`${top}/acme`), script === create);
	}
	await values.return();
});

mounted("watches of one key share a stream, but no buffer", async ({ keeper, top }) => {
	const countStreams = async () => {
		const { stdout } = await run("sh", ["-c", `ls -l /proc/${process.pid}/fd; true`]);
		return stdout.split(`${top}/kept/a@events`).length - 1;
	};
	const watches = [];
	for (const value of "0123456789") {
		await write(keeper, "a", value);
		watches.push(new Locks(`${top}/kept`, { keepValues: true, lazy: true }).watch("a"));
		for (const buffer of await Promise.all(watches.map(next))) {
			assert.equal(String(buffer), value);
			buffer.fill(0);
		}
	}
	await eventually(async () => (await countStreams()) === 1); // A recheck can be replacing it.
	for (const values of watches) await values.return();
	await eventually(async () => (await countStreams()) === 0);
});

both("return and throw end a watch that is waiting", async ({ keeper }) => {
	const [values, leaders] = [keeper.watch("a"), keeper.observe("a")];
	await Promise.all([values.next(), leaders.next()]);
	const waits = Promise.all([values.next(), leaders.next()]);
	await values.return();
	await assert.rejects(leaders.throw(new URIError()), URIError);
	assert.ok((await waits).every(({ done }) => done));
});

both("observe never shows a former leader's value", async ({ locks, keeper }) => {
	for (const each of [locks, keeper]) {
		const leaders = each.observe("a");
		for (const name of ["first", "second"]) {
			assert.equal(await next(leaders), null);
			await each.lead("a", async ({ setValue, token }) => {
				const leader = await next(leaders);
				assert.deepEqual(
					[String(leader.value), leader.pid, leader.token],
					["", process.pid, token],
				);
				await setValue(name);
				assert.equal(String((await next(leaders)).value), name);
			});
		}
		await leaders.return();
	}
});

mounted("requests with a TTL queue one at a time, except for deadlocks", async ({ keeper }) => {
	const holder = await keeper.acquire("a");
	const order = [];
	const crowd = [1, 2, 3, 4].map((n) => keeper.using("a", { ttl: 60_000 }, () => order.push(n)));
	await eventually(async () => (await keeper.status("a")).waiters > 0);
	// Each of these requests would give the crowd time to queue one more.
	for (let round = 0; round < crowd.length; round++) await keeper.using("b", () => {});
	assert.equal((await keeper.status("a")).waiters, 1);

	crowd.push(keeper.using("a", { detectDeadlocks: true }, () => order.push(5)));
	await awaitWaiters(keeper, "a", 5);
	await holder.release();
	await Promise.all(crowd);
	assert.deepEqual(order, [1, 2, 3, 4, 5]);
});

test("no descriptor stays open on the mount", () =>
	eventually(async () => {
		const { stdout } = await run("ls", ["-l", `/proc/${process.pid}/fd`]).catch((error) => error);
		return !stdout.includes(process.env.M);
	}));
