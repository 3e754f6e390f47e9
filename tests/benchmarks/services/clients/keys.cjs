// The Node.js client of packages.go: keys.cjs LIBRARY ADDRESS KEY TASKS SECONDS.
"use strict";

const { once } = require("node:events");

const warmUpTime = 2000; // ms for the JIT compiler

const [library, address, fixedKey, tasks, seconds] = process.argv.slice(2);
const lockAndRelease = connect();
let count = 0;

/** @returns {(key: string) => Promise<unknown>} */
function connect() {
	if (library === "redlock") {
		const Redis = require("ioredis");
		const Redlock = require("redlock").default;
		const servers = address.split(",").map((server) => new Redis(server));
		const redlock = new Redlock(servers, { retryCount: -1 });
		return (key) => redlock.using([key], 30000, async () => {});
	}
	if (library === "etcd3") {
		const { Etcd3 } = require("etcd3");
		const client = new Etcd3({ hosts: address });
		return (key) => client.lock(key).do(() => {});
	}
	const { Locks } = require("../../../../fs/node");
	const locks = new Locks(address);
	return (key) => locks.using(key, { timeout: 30000 }, () => {});
}

/** @param {number} end */
async function lockUntil(end) {
	while (Date.now() < end) {
		const newKey = `${process.pid}-${count++}`;
		await lockAndRelease(fixedKey || newKey);
	}
}

/**
 * Returns the number of locks that the tasks took.
 * @param {number} duration in ms
 */
async function runTasks(duration) {
	const before = count;
	const end = Date.now() + duration;
	await Promise.all(Array.from({ length: Number(tasks) }, () => lockUntil(end)));
	return count - before;
}

async function main() {
	await lockAndRelease("warm-up"); // This starts the package's threads.
	if (!fixedKey) await runTasks(warmUpTime);
	console.log("ready");
	process.stdin.on("end", () => process.exit()); // Connections would keep the process alive.
	await once(process.stdin, "data");
	console.log(String(await runTasks(Number(seconds) * 1000)));
}

main();
