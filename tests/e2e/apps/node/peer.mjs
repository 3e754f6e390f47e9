// Another process, or another user, for the tests of the newer calls: peer.mjs COMMAND DIR.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../../fs/node/lockfs.js";

const [command, directory] = process.argv.slice(2);
const locks = new Locks(directory, { keepValues: directory.endsWith("/kept") });

const commands = {
	async nest() {
		const nested = () => locks.using("a", { detectDeadlocks: true }, () => "granted");
		console.log(await locks.using("b", nested).catch(({ name }) => name));
	},

	exit: () => locks.using("exit", () => process.exit(0)),

	async throw() {
		await locks.acquire("throw");
		throw new Error("uncaught");
	},

	/** The user may read the key's file, but not write it. */
	"read-only": () =>
		locks.using("a", { shared: true }, async ({ value, convert, setValue }) => {
			assert.equal(String(value), "5\n");
			await assert.rejects(
				convert("ex").then(() => setValue("6")),
				{ code: "EACCES" },
			);
		}),

	/** The daemon is frozen once the file $FROZEN exists. It may have granted any conversion. */
	async abandon() {
		const held = await locks.acquireAll(["up", "timeout", "signal"], { mode: "cw" });
		console.log("held");
		while (!existsSync(process.env.FROZEN)) await sleep(10);
		const report = ({ name }) => console.log(name);
		await held.get("up").convert("ex", { timeout: 100 }).catch(report);
		await held.get("timeout").convert("pr", { timeout: 100 }).catch(report);
		const signal = AbortSignal.timeout(100);
		await held.get("signal").convert("pr", { signal }).catch(report);
		await held.release().catch(report);
	},

	/** The user may have 10 waiters. */
	async burst() {
		const held = await locks.acquireAll(["hot", "other"]);
		const crowd = Array.from({ length: 50 }, () => locks.using("hot", () => {}));
		// Each of these takes longer than it takes to queue one of the crowd.
		for (const key of crowd.keys()) await locks.using(key, () => {});
		await assert.rejects(locks.acquire("other", { timeout: 500 }), { name: "LockTimeoutError" });

		// The daemon can find a deadlock only among the requests that it has.
		for (let i = 0; i < 3; i++)
			crowd.push(locks.using("other", { detectDeadlocks: true }, () => {}));
		while ((await locks.status("other")).waiters < 3) await sleep(10);
		await held.release();
		await Promise.all(crowd);
	},
};

await commands[command]();
