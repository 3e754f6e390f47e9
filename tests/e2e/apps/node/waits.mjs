// Waits for the tests of members. The Go test that runs them has the time limit.
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

export async function eventually(isTrue) {
	while (!(await isTrue())) await sleep(10);
}

/** Returns the members once they have exactly these keys. */
export async function awaitKeys(locks, keys) {
	for await (const members of locks.observeAll()) {
		if (members && isDeepStrictEqual([...members.keys()].sort(), keys)) return members;
	}
}
