// Tests of a leader that has a TTL.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { BusyError, FakeLocks, LostError } from "../../../../fs/node/lockfs.js";
import { aborted, both } from "./fixtures.mjs";

const ttl = 3_600_000;

async function keepRenewing(renew) {
	for (let round = 0; round < 600; round++) {
		await renew();
		await sleep(100);
	}
}

both("an aborted leader finishes its round", async ({ locks }) => {
	const campaign = new AbortController();
	const result = await locks.lead("a", { ttl, signal: campaign.signal }, async (lock) => {
		while (!lock.signal.aborted) {
			campaign.abort();
			await lock.renew();
		}
		return "done";
	});
	assert.equal(result, "done");
});

both("an abort ends a leader that only renews", async ({ locks }) => {
	const campaign = new AbortController();
	const leading = locks.lead("a", { ttl, signal: campaign.signal }, async ({ renew }) => {
		await renew();
		campaign.abort();
		await keepRenewing(renew);
	});
	await assert.rejects(leading, (error) => error === campaign.signal.reason);
	assert.equal(await locks.locked("a"), false);
});

both("an aborted leader keeps its lock while it cleans up", async ({ locks }) => {
	const campaign = new AbortController();
	const result = await locks.lead("a", { ttl, signal: campaign.signal }, async (lock) => {
		campaign.abort();
		await assert.rejects(keepRenewing(lock.renew), LostError);
		await lock.setValue("checkpoint");
		return "done";
	});
	assert.equal(result, "done");
	assert.equal(String(await locks.readValue("a")), "checkpoint");
});

both("an error of the cleanup is passed on", async ({ locks }) => {
	const campaign = new AbortController();
	const leading = locks.lead("a", { ttl, signal: campaign.signal }, ({ renew }) => {
		campaign.abort();
		return keepRenewing(renew).catch(() => Promise.reject(new URIError()));
	});
	await assert.rejects(leading, URIError);
});

both("an abort after the grant does not affect an ordinary holder", async ({ locks, slots }) => {
	for (const hold of [
		(options, work) => locks.using("a", options, work),
		(options, work) => locks.usingAll(["a", "b"], options, work),
		(options, work) => locks.usingDirectory(options, work),
		(options, work) => slots.using(options, work),
	]) {
		const request = new AbortController();
		await hold({ ttl, signal: request.signal }, async ({ renew, signal, wanted }) => {
			request.abort();
			await renew();
			assert.equal(signal.aborted, false);
			assert.notEqual(wanted?.aborted, true);
		});
	}
});

both("only on a mount does a revoked leader exclude others", async ({ locks, revoke }) => {
	let termCount = 0;
	let rival;
	await locks.lead("a", { ttl }, async ({ signal }) => {
		termCount++;
		if (termCount > 1) return;
		revoke("a");
		await aborted(signal);
		rival = await locks.using("a", { timeout: 0 }, () => "granted").catch((error) => error);
	});
	if (locks instanceof FakeLocks) assert.equal(rival, "granted");
	else assert.ok(rival instanceof BusyError, rival);
});

both("a leader whose TTL has expired excludes nobody", async ({ locks }) => {
	let termCount = 0;
	await locks.lead("a", { ttl }, async ({ renew }) => {
		termCount++;
		if (termCount > 1) return;
		await renew(1).catch(() => {}); // It can expire before the answer.
		await locks.using("a", () => {});
	});
	assert.equal(termCount, 2);
});
