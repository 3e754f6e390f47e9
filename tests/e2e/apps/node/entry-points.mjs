// Takes a lock in each of Node's ways at once; see entryPoint in guarantees_test.go.
import { spawn } from "node:child_process";
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks, Slots } from "../../../../fs/node/lockfs.js";

const [directory, logs, behavior, ...names] = process.argv.slice(2);
const locks = new Locks(directory, { keepValues: true });
const timeout = behavior === "impatient" ? 5000 : undefined;
const ttl = behavior === "renewing" ? 10_000 : undefined;
const timeToStop = ttl ? 1500 : 500;
let heldCount = 0;

/** @type {(key: string, event: string) => void} */
const note = (key, event) => appendFileSync(`${logs}/${key}`, `${event}\n`);

/** @type {(key: string, held: {signal: AbortSignal, renew: () => Promise<void>}) => Promise<void>} */
async function work(key, { signal, renew }) {
	if (behavior === "forking") spawn("sleep", ["600"]);
	note(key, "held");
	heldCount++;
	if (behavior === "busy" && heldCount === names.length) {
		Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 12_000);
	}
	while (!signal.aborted) {
		if (existsSync(`${logs}/finish`)) return;
		await sleep(200, undefined, { signal }).catch(() => {});
		if (ttl) await renew().catch(() => {}); // A loss also aborts the signal.
	}
	note(key, "told");
	await sleep(timeToStop);
	note(key, "stopped");
}

/** @type {Record<string, (key: string) => Promise<void>>} */
const entryPoints = {
	"node-key": (key) => locks.using(key, { timeout, ttl }, (held) => work(key, held)),
	"node-keys": (key) =>
		locks.usingAll([`0-${key}`, key], { timeout, ttl }, (held) => work(key, held)),
	"node-directory": (key) =>
		new Locks(`${directory}/${key}`, { keepValues: true }).usingDirectory(
			{ timeout, ttl },
			(held) => work(key, held),
		),
	"node-slots": (key) =>
		new Slots(`${directory}/${key}`, 1).using({ timeout, ttl }, (held) => work(key, held)),
	"node-converted": (key) =>
		locks.using(key, { mode: "pr", timeout, ttl }, async (held) => {
			await held.convert("ex", { timeout });
			await work(key, held);
		}),
	"node-leader": (key) => {
		const campaign = new AbortController();
		if (timeout) setTimeout(() => campaign.abort(), timeout);
		return locks.lead(key, { signal: campaign.signal, ttl }, async (held) => {
			await work(key, held);
			campaign.abort();
		});
	},
};

for (const name of names) {
	entryPoints[name](name).then(
		() => note(name, "ended:ok"),
		(error) => note(name, `ended:${error.name}`),
	);
}
