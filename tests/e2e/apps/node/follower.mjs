// A program for followers_test.go: follower.mjs DIR.
import { Locks } from "../../../../fs/node/lockfs.js";

const directory = process.argv[2];
const locks = new Locks(directory, { keepValues: true, lazy: directory.endsWith("/lazy/kept") });

async function watch() {
	for await (const value of locks.watch("setting")) console.log(`value=${value ?? "none"}`);
}

async function observe() {
	for await (const leader of locks.observe("leader")) {
		if (leader === null) console.log("leader=none");
		else if (leader.value.length > 0) console.log(`leader=${leader.value}:${leader.pid}`);
	}
}

await Promise.all([watch(), observe()]);
