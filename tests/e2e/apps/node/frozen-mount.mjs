// Uses a healthy mount while calls of every kind hang on a frozen one.
// The arguments are the two mount points, and the PID of the daemon to freeze.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks, LockTimeoutError } from "../../../../fs/node/lockfs.js";

const [healthyMount, frozenMount, pid] = process.argv.slice(2);
const healthy = new Locks(`${healthyMount}/orders`);
const frozen = new Locks(`${frozenMount}/orders`);
const keys = Array.from({ length: 40 }, (_, key) => key);
// A thread that emits an inotify event waits for the stopped daemon itself, in state D.
const isStopped = (thread) => /\) [TD] /.test(readFileSync(`/proc/${pid}/task/${thread}/stat`));

const held = await Promise.all(keys.map((key) => frozen.acquire(key)));
const reader = await frozen.acquire("read", { shared: true });
process.kill(Number(pid), "SIGSTOP");
try {
	while (!readdirSync(`/proc/${pid}/task`).every(isStopped)) await sleep(5);
	for (const lock of held.slice(0, 10)) lock.setValue("x");
	for (const lock of held) lock.release();
	const timeOut = (key) => assert.rejects(frozen.acquire(key, { timeout: 50 }), LockTimeoutError);
	await Promise.all(keys.map(timeOut));
	await assert.rejects(reader.convert("ex", { timeout: 50 }), LockTimeoutError);

	await Promise.all(keys.map((key) => healthy.using(key, ({ setValue }) => setValue("x"))));
	assert.equal(await healthy.locked("free"), false);
} finally {
	process.kill(Number(pid), "SIGCONT");
}

// The daemon grants the conversion after all, so the package has to undo it.
await assert.rejects(reader.setValue("x"), /shared/);
await frozen.using("read", { shared: true }, () => {});
await reader.release();
