// Tests of what a holder is told about the loss of its lock.
import assert from "node:assert/strict";

import { aborted, both } from "./fixtures.mjs";

const options = { ttl: 3_600_000 };
const expiry = { name: "LostError", message: /: the lock was lost: its TTL expired$/ };

/** A short TTL in the request could end before the work begins. */
async function expire({ renew, signal }) {
	await renew(1).catch(() => {});
	await aborted(signal);
}

both("an expiry is named", async ({ locks, slots }) => {
	await assert.rejects(locks.using("a", options, expire), expiry);
	await assert.rejects(locks.usingAll(["a", "b"], options, expire), expiry);
	await assert.rejects(locks.usingDirectory(options, expire), expiry);
	await assert.rejects(slots.using(options, expire), expiry);
});

both("whatever meets a revocation first names it", async ({ locks, revoke, revocation }) => {
	const loss = { name: "LostError", message: new RegExp(`a: the lock was lost: ${revocation}$`) };
	for (const use of [
		(lock) => lock.release(),
		(lock) => lock.setValue("late"),
		(lock) => lock.renew(),
		(lock) => lock.convert("pr"),
	]) {
		const lock = await locks.acquire("a", options);
		revoke("a");
		await assert.rejects(use(lock), loss);
		await assert.rejects(lock.release(), loss);
	}
});

both("the error of a late job is attached", async ({ locks }) => {
	const cause = new URIError();
	const job = locks.using("a", options, (lock) => expire(lock).then(() => Promise.reject(cause)));
	await assert.rejects(job, { ...expiry, cause });
});
