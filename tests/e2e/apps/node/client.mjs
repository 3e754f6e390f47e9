// A program for the Go tests: client.mjs COMMAND DIR ARGUMENT…; see languages_test.go.
import { once } from "node:events";
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

async function waitForFile(path, signal) {
	while (!existsSync(path)) await sleep(10, undefined, { signal });
}

const commands = {
	async lock(locks, key, timeout, start, end) {
		await waitForFile(start);
		await locks.using(
			key,
			{ timeout: timeout === "inf" ? Infinity : timeout * 1000 },
			async ({ signal }) => {
				console.log("held");
				await waitForFile(end, signal);
			},
		);
		console.log("released");
	},

	async yield(locks, key, ttl) {
		await locks.using(key, { shared: true, ttl: ttl * 1000 || undefined }, async ({ wanted }) => {
			console.log("held");
			await once(wanted, "abort");
		});
		console.log("released");
	},

	async locked(locks, ...keys) {
		for (const key of keys) console.log(String(await locks.locked(key)));
	},

	lead: (locks, key) =>
		locks.lead(key, async ({ signal }) => {
			console.log("leader");
			await once(signal, "abort");
			console.log(`deposed: ${signal.reason.message.split(": ")[1]}`);
		}),

	contend: (locks, vectors, logs, rounds) =>
		Promise.all(
			JSON.parse(readFileSync(vectors)).map(async ({ key }, i) => {
				for (let round = 0; round < rounds; round++) {
					await locks.using(key, async ({ token }) => {
						appendFileSync(`${logs}/${i}`, `${token}\n`);
						await sleep(2);
						appendFileSync(`${logs}/${i}`, `${token}\n`);
					});
				}
			}),
		),
};

const [command, directory, ...rest] = process.argv.slice(2);
try {
	const locks = new Locks(directory, { keepValues: directory.endsWith("/kept") });
	console.log("ready");
	await commands[command](locks, ...rest);
} catch (error) {
	console.log(`${error.name}: ${error.message}`);
	process.exitCode = 1;
}
