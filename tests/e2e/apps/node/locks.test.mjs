// Tests of fs/node. tests/e2e/apps runs them with the mount point in $M. The tests in contract()
// run on the mount and on FakeLocks, so that the two cannot drift apart.
import assert from "node:assert/strict";
import { createHook } from "node:async_hooks";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import {
	BusyError,
	FakeLocks,
	keyName,
	LockError,
	Locks,
	LockTimeoutError,
	LostError,
	NotMountedError,
} from "../../../../fs/node/lockfs.js";

process.on("warning", (warning) => assert.fail(warning)); // leaked listeners and descriptors

async function eventually(condition) {
	while (!(await condition())) await sleep(5); // The Go test has the time limit.
}

const aborted = (signal) => signal.aborted || once(signal, "abort");

const isFree = (locks, key, options) =>
	locks
		.using(key, { timeout: 0, ...options }, () => true)
		.catch((error) => {
			assert.ok(error instanceof BusyError, error);
			return false;
		});

test("keys match the vectors", () => {
	const vectors = JSON.parse(
		fs.readFileSync(new URL("../../../../fs/client/testdata/keys.json", import.meta.url)),
	);
	assert.deepEqual(
		vectors.map((v) => keyName(v.key)),
		vectors.map((v) => v.name),
	);
	assert.deepEqual([keyName(-1234), keyName(1234n)], ["-1234", "1234"]);
});

test("bad keys are refused", () => {
	for (const key of [undefined, null, {}, true, 1.5, 2 ** 53])
		assert.throws(() => keyName(key), TypeError);
	for (const key of ["", "\ud800"]) assert.throws(() => keyName(key), RangeError);
});

function contract(it) {
	it("an exclusive lock excludes only its key", async ({ locks }) => {
		const lock = await locks.acquire("a");
		assert.deepEqual(
			[
				await isFree(locks, "a"),
				await isFree(locks, "a", { shared: true }),
				await isFree(locks, "b"),
			],
			[false, false, true],
		);
		await Promise.all([lock.release(), lock.release()]);
		assert.ok(await isFree(locks, "a"));
	});

	it("shared locks exclude only writers", ({ locks }) =>
		locks.using("a", { shared: true }, async () => {
			await locks.using("a", { shared: true }, async (lock) => {
				assert.equal(await isFree(locks, "a"), false);
				assert.equal(lock.token, 0n);
				await assert.rejects(lock.setValue("x"), /shared/);
			});
		}));

	it("a timeout also applies behind another waiter", async ({ locks }) => {
		const lock = await locks.acquire("a");
		await assert.rejects(locks.acquire("a", { timeout: 50 }), LockTimeoutError);
		const patient = locks.using("a", () => "granted");
		await assert.rejects(locks.acquire("a", { timeout: 50 }), LockTimeoutError);
		await lock.release();
		assert.equal(await patient, "granted");
	});

	it("bad arguments are refused", async ({ locks }) => {
		for (const options of [
			{ timeout: -1 },
			{ timeout: NaN },
			{ timeout: "5" },
			{ timeout: 2 ** 31 },
			{ ttl: 0 },
		]) {
			await assert.rejects(locks.acquire("a", options), RangeError);
		}
		await assert.rejects(locks.using("a", {}), TypeError);
		for (const options of [300, { retryCount: 0 }]) {
			await assert.rejects(
				locks.using("a", options, () => {}),
				/TypeError: the options can be/,
			);
		}
	});

	it("an error of the callback releases the lock", async ({ locks }) => {
		await assert.rejects(
			locks.using("a", () => Promise.reject(new URIError())),
			URIError,
		);
		assert.ok(await isFree(locks, "a"));
	});

	it("a value outlasts its lock", async ({ locks, keeper }) => {
		for (const value of [Buffer.alloc(256000, "0123456"), Buffer.from("short"), Buffer.alloc(0)]) {
			for (const each of [locks, keeper]) {
				const lock = await each.acquire("a");
				await lock.setValue(value);
				assert.ok(lock.value.equals(value));
				await lock.release();
				await assert.rejects(lock.setValue("after the release"), LockError);
				const next = await each.using("a", { shared: true }, (lock) => lock.value);
				assert.ok(next.equals(value));
			}
		}
	});

	it("a key can be inspected without its lock", async ({ locks, keeper }) => {
		for (const each of [locks, keeper]) {
			const inspect = async () => [await each.locked("a:1"), String(await each.readValue("a:1"))];
			assert.deepEqual(await inspect(), [false, ""]);
			await each.using("a:1", async ({ setValue }) => {
				await setValue("me");
				assert.deepEqual(await inspect(), [true, "me"]);
			});
			assert.ok(await each.using("a:1", { shared: true }, () => each.locked("a:1")));
			assert.deepEqual(await inspect(), [false, "me"]);
			await each.using("a:1", ({ setValue }) => setValue(""));
		}
	});

	it("a value is invalid from a loss until it is set", async ({ keeper, revokeKept }) => {
		const first = await keeper.acquire("a");
		revokeKept("a");
		await assert.rejects(first.release(), LostError);
		await keeper.using("a", async (lock) => {
			assert.deepEqual([first.valid, lock.valid], [true, false]);
			await lock.setValue("");
			assert.equal(lock.valid, true);
		});
		assert.equal(await keeper.using("a", ({ valid }) => valid), true);
	});

	it("an expired TTL marks the value, unless its holder has opted out", async ({ keeper, dir }) => {
		for (const invalidateOnError of [false, undefined]) {
			const options = { ttl: dir ? 2000 : 50, invalidateOnError };
			await assert.rejects(
				keeper.using("a", options, ({ signal }) => aborted(signal)),
				LostError,
			);
			const expected = invalidateOnError === false;
			assert.equal(await keeper.using("a", { shared: true }, ({ valid }) => valid), expected);
		}
	});

	it("a TTL loses the lock", async ({ locks, dir }) => {
		const lock = await locks.acquire("a", { ttl: dir ? 2000 : 50 }); // time to notice the grant
		assert.ok((await locks.using("a", ({ token }) => token)) > lock.token);
		await aborted(lock.signal);
		assert.ok(lock.signal.reason instanceof LostError);
		await assert.rejects(lock.setValue("stale"), LostError);
		await assert.rejects(lock.release(), LostError);
	});

	it("a loss has the callback's error as its cause", async ({ locks, revoke }) => {
		const cause = new URIError();
		await assert.rejects(
			locks.using("a", () => {
				revoke("a");
				throw cause;
			}),
			{ name: "LostError", cause },
		);
	});

	it("200 requests wait for one key, and leave the thread pool free", async ({ locks }) => {
		const { signal } = new AbortController();
		const tokens = [];
		const first = await locks.acquire("a");
		const all = Array.from({ length: 200 }, () =>
			locks.using("a", { signal }, async ({ token }) => {
				const seen = tokens.length;
				await fs.promises.stat("/");
				tokens[seen] = token;
			}),
		);
		await locks.using("b", (lock) => lock.setValue("x").then(() => lock.setValue("")));
		assert.equal(tokens.length, 0);
		await first.release();
		await Promise.all(all);
		assert.equal(tokens.length, 200);
		assert.ok(tokens.every((token, i) => token > (tokens[i - 1] ?? first.token)));
	});

	it("200 requests wait for 200 keys", async ({ locks }) => {
		const held = await Promise.all(Array.from({ length: 200 }, (_, key) => locks.acquire(key)));
		const all = held.map((lock, key) => locks.using(key, ({ token }) => token > lock.token));
		await locks.using("b", () => fs.promises.stat("/"));
		await Promise.all(held.map((lock) => lock.release()));
		assert.ok((await Promise.all(all)).every(Boolean));
	});

	it("cancellation at any moment leaves no lock", async ({ locks }) => {
		await assert.rejects(locks.acquire("a", { signal: AbortSignal.abort() }), {
			name: "AbortError",
		});
		for (let i = 0; i < 100; i++) {
			const stop = new AbortController();
			const work = locks.using("a", { signal: stop.signal }, async () => {
				await aborted(stop.signal);
				throw stop.signal.reason;
			});
			const rejected = assert.rejects(work, { name: "AbortError" });
			for (let turn = 0; turn < i; turn++) await new Promise(setImmediate);
			if (i % 4 === 0) await sleep(i / 10);
			stop.abort();
			await rejected;
		}
		await locks.using("a", () => {});
	});

	it("a leader campaigns again after a loss", async ({ locks, revoke }) => {
		let terms = 0;
		assert.equal(
			await locks.lead("a", async ({ signal }) => {
				if (++terms > 1) return terms;
				revoke("a");
				await aborted(signal);
			}),
			2,
		);
	});

	it("a leader passes on the loss of another lock", ({ locks, revoke }) => {
		return assert.rejects(
			locks.lead("a", () => locks.using("b", () => revoke("b"))),
			/b: the lock was lost/,
		);
	});

	it("several keys are held together, each with its own token and value", async ({ keeper }) => {
		const earlier = await keeper.using(7, ({ token }) => token);
		await keeper.usingAll(["b", 7, "7"], async ({ get }) => {
			assert.deepEqual([await isFree(keeper, 7), await isFree(keeper, "b")], [false, false]);
			assert.ok(get(7).token > earlier);
			const { setValue, ...rest } = get("b");
			assert.ok(rest.token > 0n);
			await setValue("of b");
			assert.throws(() => get("c"), RangeError);
		});
		const values = await keeper.usingAll([7, "b"], ({ get }) => [get(7).value, get("b").value]);
		assert.deepEqual(values.map(String), ["", "of b"]);
	});

	it("several keys are taken all or none", async ({ locks }) => {
		await assert.rejects(locks.acquireAll("ab"), TypeError);
		await assert.rejects(locks.acquireAll([]), RangeError);
		await assert.rejects(locks.acquireAll(["a", null]), TypeError);
		await locks.using("b", async () => {
			await assert.rejects(locks.acquireAll(["a", "b"], { timeout: 0 }), BusyError);
			assert.ok(await isFree(locks, "a"));
			await assert.rejects(locks.acquireAll(["a", "b"], { timeout: 50 }), LockTimeoutError);
			await assert.rejects(locks.acquireAll(["a", "b"], { ttl: 50 }), LostError);
			await locks.using("a", () => {});
		});
	});

	it("opposite transfers do not deadlock", async ({ locks }) => {
		const transfer = (from, to) => locks.usingAll([from, to], () => {});
		await Promise.all([transfer("a", "b"), transfer("b", "a")]);
	});

	it("losing one key is a loss of the set", async ({ locks, revoke }) => {
		const held = await locks.acquireAll(["a", "b"]);
		revoke("b");
		await aborted(held.signal);
		assert.equal(await isFree(locks, "a"), false);
		await assert.rejects(held.release(), /LostError.*b: the lock was lost/);
		assert.ok(await isFree(locks, "a"));
	});

	it("locks can be disposed of, as by await using", async ({ locks }) => {
		const dispose = Symbol.asyncDispose ?? Symbol.for("Symbol.asyncDispose");
		await (await locks.acquire("a"))[dispose]();
		await (await locks.acquireAll(["a", "b"], { timeout: 0 }))[dispose]();
		assert.ok(await isFree(locks, "b"));
	});

	it("a signal ends a campaign", ({ locks }) =>
		locks.using("a", async () => {
			await assert.rejects(locks.lead("a", { signal: AbortSignal.timeout(20) }, assert.fail), {
				name: "TimeoutError",
			});
		}));
}

contract((name, body) =>
	test(`fake: ${name}`, () => {
		const locks = new FakeLocks();
		const keeper = new FakeLocks({ keepValues: true });
		return body({
			locks,
			keeper,
			revokeKept: (key) => keeper.revoke(key),
			revoke: (key) => locks.revoke(key),
		});
	}),
);

function descriptorsOf(prefix) {
	return fs.readdirSync("/proc/self/fd").filter((fd) => {
		try {
			return fs.readlinkSync(`/proc/self/fd/${fd}`).startsWith(prefix);
		} catch {
			return false; // closed meanwhile
		}
	});
}

const mounted = (name, body) =>
	test(`mounted: ${name}`, async () => {
		const top = fs.mkdtempSync(`${process.env.M}/node`);
		const dir = `${top}/new/orders`;
		const revoke = (key) => execFileSync(process.env.BIN, ["revoke", `${dir}/${key}`]);
		await body({
			dir,
			locks: new Locks(dir),
			keeper: new Locks(`${top}/kept`, { keepValues: true }),
			revoke,
			revokeKept: (key) => revoke(`../../kept/${key}`),
		});
		await eventually(() => fs.readdirSync(dir).length === 0);
	});

contract(mounted);

mounted("cancellation withdraws the request", ({ locks }) =>
	locks.using("a", async () => {
		const stop = new AbortController();
		const rejected = assert.rejects(locks.acquire("a", { signal: stop.signal }), {
			name: "AbortError",
		});
		await eventually(async () => (await locks.status("a")).waiters === 1);
		stop.abort();
		await rejected;
		await eventually(async () => (await locks.status("a")).waiters === 0);
	}),
);

mounted("a directory that is locked as a key admits nobody", async ({ dir, locks, keeper }) => {
	const orders = new Locks(`${dir}/../../kept/acme`);
	const getsOrder = () => isFree(orders, "1");
	assert.equal(await keeper.using("acme", getsOrder), false);
	assert.equal(await keeper.usingAll(["acme", "other"], getsOrder), false);
	assert.equal(await orders.using("1", () => isFree(keeper, "acme")), false);

	await locks.lead("leader", async () => {
		const tenant = await keeper.acquire("acme");
		assert.equal(await getsOrder(), false);
		await tenant.release();
		const order = await orders.acquire("1");
		assert.equal(await isFree(keeper, "acme"), false);
		await order.release();
	});
});

mounted("a sublock passes a crowd that waits for its key", async ({ locks }) => {
	const tenant = await locks.acquireDirectory();
	const crowd = Array.from({ length: 300 }, () => locks.using("1", () => {}));
	await tenant.using("1", () => {});
	await tenant.release();
	await Promise.all(crowd);
});

mounted("a removed directory is created again", async ({ locks, dir }) => {
	fs.rmdirSync(dir);
	assert.ok(await isFree(locks, "a"));
});

mounted("a failed commit keeps the old value", async ({ keeper }) => {
	await keeper.using("a", async (lock) => {
		await lock.setValue("old value");
		await assert.rejects(lock.setValue(Buffer.alloc(300000)), { code: "EFBIG" });
	});
	assert.equal(await keeper.using("a", ({ value }) => value.toString()), "old value");
});

mounted("a lazy directory is prepared by its first lock", async ({ dir }) => {
	const nowhere = new Locks("/proc/no-mount", { lazy: true });
	await assert.rejects(nowhere.acquire("a"), NotMountedError);
	await assert.rejects(nowhere.locked("a"), NotMountedError);

	const existing = `${dir}-existing`;
	fs.mkdirSync(existing);
	await new Locks(existing, { lazy: true }).using("a", () => {});
	assert.throws(() => fs.writeFileSync(`${existing}/order:7`, ""), { code: "EINVAL" });
});

mounted("locks make no asynchronous file calls", async ({ keeper }) => {
	// Those would depend on libuv's threads and on io_uring.
	const resources = new Set();
	const hook = createHook({ init: (_, type) => resources.add(type) }).enable();
	const write = () => keeper.using("a", (lock) => lock.setValue("x"));
	await Promise.all([write(), write()]);
	hook.disable();
	assert.deepEqual(
		[...resources].filter((type) => /FSREQ|FILEHANDLE/.test(type)),
		[],
	);
});

mounted("requests proceed while the event loop is blocked", async ({ locks, dir }) => {
	await locks.using("first", async () => {
		const requests = Array.from({ length: 10 }, (_, key) => locks.acquire(key));
		await new Promise(setImmediate);
		const never = new Int32Array(new SharedArrayBuffer(4));
		while (fs.readdirSync(dir).length <= requests.length) Atomics.wait(never, 0, 0, 5);
		for (const lock of await Promise.all(requests)) await lock.release();
	});
});

mounted("large values of many keys arrive whole", async ({ keeper }) => {
	// Together, they exceed both the writer's ring and the daemon's limit for unread answers.
	const everyByte = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
	const values = Array.from({ length: 12 }, (_, key) => Buffer.alloc(200_000 + key, everyByte));
	await Promise.all(values.map((value, key) => keeper.using(key, (lock) => lock.setValue(value))));
	const isStored = (value, key) => keeper.using(key, (lock) => lock.value.equals(value));
	assert.ok((await Promise.all(values.map(isStored))).every(Boolean));
});

mounted("a directory can change its mode while it has locks", ({ locks, dir }) =>
	locks.using("a", async () => {
		fs.chmodSync(dir, 0o700);
		assert.deepEqual([await isFree(locks, "a"), await isFree(locks, "b")], [false, true]);
	}),
);

test("no descriptor stays open on the mount", () =>
	eventually(() => descriptorsOf(process.env.M).length === 0));
