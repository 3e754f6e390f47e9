// The Node.js client of packages.go: keys.cjs DIR KEY TASKS SECONDS.
"use strict";

const { once } = require("node:events");
const { Locks } = require("../../../../fs/node");

const [directory, fixedKey, tasks, seconds] = process.argv.slice(2);
const locks = new Locks(directory);
let count = 0;

/** @param {number} end */
async function lockUntil(end) {
	while (Date.now() < end) {
		const newKey = `${process.pid}-${count++}`;
		await locks.using(fixedKey || newKey, { timeout: 30000 }, () => {});
	}
}

async function main() {
	await locks.using("warm-up", () => {}); // This starts the package's threads.
	console.log("ready");
	await once(process.stdin, "data"); // The input then keeps the process alive until it ends.
	const end = Date.now() + Number(seconds) * 1000;
	await Promise.all(Array.from({ length: Number(tasks) }, () => lockUntil(end)));
	console.log(String(count));
}

main();
