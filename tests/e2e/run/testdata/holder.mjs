// holder.mjs DIR KEY FILE: appends to FILE until the key's lock is lost, and prints the cause.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

const [directory, key, path] = process.argv.slice(2);
try {
	await new Locks(directory, { keepValues: true }).using(key, async ({ signal }) => {
		while (!signal.aborted) {
			appendFileSync(path, "old\n");
			await sleep(20);
		}
	});
} catch (error) {
	console.log(String(error));
}
