// The Node.js client of packages.go: keys.cjs LIBRARY ADDRESS KEY TASKS SECONDS RATE HOLD.
"use strict";

const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");

const warmUpTime = 2000; // ms for the JIT compiler

const [library, address, fixedKey, tasks, seconds, rate, hold] = process.argv.slice(2);
const withLock = connect();
let count = 0;
/** @type {number[]} in microseconds */
const waits = [];

/** @returns {(key: string, work: () => Promise<void>) => Promise<unknown>} */
function connect() {
	if (library === "redlock") {
		const Redis = require("ioredis");
		const Redlock = require("redlock").default;
		const servers = address.split(",").map((server) => new Redis(server));
		const redlock = new Redlock(servers, { retryCount: -1 });
		return (key, work) => redlock.using([key], 30000, work);
	}
	if (library === "etcd3") {
		const { Etcd3 } = require("etcd3");
		const client = new Etcd3({ hosts: address });
		return (key, work) => client.lock(key).do(work);
	}
	const { Locks } = require("../../../../fs/node");
	const locks = new Locks(address);
	return (key, work) => locks.using(key, { timeout: 30000 }, work);
}

async function doNothing() {}

function nextKey() {
	const newKey = `${process.pid}-${count++}`;
	return fixedKey || newKey;
}

/** @param {number} end */
async function lockUntil(end) {
	while (performance.now() < end) await withLock(nextKey(), doNothing);
}

/** @param {number} end */
async function lockAtRandomUntil(end) {
	const pause = () => (-Math.log(1 - Math.random()) * 1000 * Number(tasks)) / Number(rate);
	for (let due = performance.now() + pause(); due < end; due += pause()) {
		let start = due;
		if (due > performance.now()) {
			await sleep(due - performance.now());
			start = performance.now();
		}
		await withLock(nextKey(), async () => {
			waits.push(Math.round((performance.now() - start) * 1000));
			if (Number(hold) > 0) await sleep(Number(hold) * 1000);
		});
	}
}

/**
 * Returns the number of locks that the tasks took.
 * @param {(end: number) => Promise<void>} task
 * @param {number} duration in ms
 */
async function runTasks(task, duration) {
	const before = count;
	const end = performance.now() + duration;
	await Promise.all(Array.from({ length: Number(tasks) }, () => task(end)));
	return count - before;
}

async function main() {
	await withLock("warm-up", doNothing); // This starts the package's threads.
	if (!fixedKey) await runTasks(lockUntil, warmUpTime);
	console.log("ready");
	process.stdin.on("end", () => process.exit()); // Connections would keep the process alive.
	await once(process.stdin, "data");
	const task = Number(rate) > 0 ? lockAtRandomUntil : lockUntil;
	const lockCount = await runTasks(task, Number(seconds) * 1000);
	console.log([lockCount, ...waits].join(" "));
}

main();
