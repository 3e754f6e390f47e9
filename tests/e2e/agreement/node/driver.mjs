// The driver for the Node.js package. driver_test.go and facts_test.go describe its protocol.
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setImmediate as nextTurn } from "node:timers/promises";

import * as lockfs from "../../../../fs/node/lockfs.js";

class WorkError extends Error {}
class CanceledError extends Error {}

const outcomes = new Map([
	[WorkError, "failed"],
	[CanceledError, "canceled"],
	[lockfs.BusyError, "busy"],
	[lockfs.DeadlockError, "deadlock"],
	[lockfs.LostError, "lost"],
	[lockfs.LockError, "refused"],
]);

/** @param {Error} error */
function describeError(error) {
	if (error instanceof lockfs.LockTimeoutError) return `timeout: ${error.message}`;
	return outcomes.get(error.constructor) ?? String(error);
}

/** @param {lockfs.Lock} lock */
function describeLock({ mode, token, value, valid }) {
	return `${mode.toUpperCase()} #${token} value=${value} valid=${valid}`;
}

/** @param {lockfs.Holder | lockfs.Leader} holder */
function describeHolder({ host, pid, token }) {
	return `${host}:${pid} #${token}`;
}

/** @param {Buffer | null} value */
function describeValue(value) {
	return value ? `value=${value}` : "unknown";
}

/** @param {lockfs.Leader | null} leader */
function describeLeader(leader) {
	return leader ? `${describeHolder(leader)} value=${leader.value}` : "nobody";
}

function describeMap(states, describe) {
	if (!states) return "unknown";
	const entries = [...states.keys()].sort().map((key) => `${key} ${describe(states.get(key))}`);
	return `{${entries.join(", ")}}`;
}

/** How to describe what each kind of follower yields. */
const followers = {
	watch: describeValue,
	observe: describeLeader,
	watchAll: (values) => describeMap(values, describeValue),
	observeAll: (members) => describeMap(members, describeLeader),
};

/** The end of a leader's function; see model_leaders_test.go. */
async function resign(lock, campaign, { ttl }, { value }) {
	campaign.abort(new CanceledError());
	if (!lock.signal.aborted) await once(lock.signal, "abort");
	if (value) await lock.setValue(value);
	if (ttl) {
		// lead would hide a LostError.
		await lock.renew(3_600_000).catch(() => Promise.reject(new WorkError()));
	}
}

/** Does what `await using` does, which older versions of Node.js cannot parse. */
async function useAndDispose(lock, work) {
	try {
		await work(lock);
	} finally {
		await lock[Symbol.asyncDispose]();
	}
}

/**
 * @typedef {object} Block
 * @property {AbortSignal} signal tells of a loss
 * @property {AbortController} controller of the call that took the locks
 * @property {Record<string, lockfs.Lock>} locks
 */

class Actor {
	/** @type {lockfs.Sublocks | undefined} */
	explicitLock;
	/** @type {AsyncGenerator[]} */
	followers = [];
	#scenario;
	#outcome = "ok";
	/** @type {Block[]} */
	#blocks = [];
	#controller = new AbortController();
	#releasedLock;
	#onStep;

	/** @param {Scenario} scenario */
	constructor(scenario) {
		this.#scenario = scenario;
		this.ended = this.#serve();
	}

	start(step) {
		this.#outcome = "waits";
		const controller = new AbortController();
		this.#controller = controller;
		this.#onStep(step);
		const cancel = () => controller.abort(new CanceledError());
		// Timers count whole milliseconds.
		if (step.cancelAfter < 10) queueMicrotask(cancel);
		else if (step.cancelAfter < 500) setImmediate(cancel);
		else if (step.cancelAfter) setTimeout(cancel, step.cancelAfter / 1000);
	}

	cancel() {
		this.#controller.abort(new CanceledError());
	}

	report(facts, number) {
		facts[`actor ${number}`] = this.#outcome;
		for (const [depth, { signal, locks }] of this.#blocks.entries()) {
			for (const [name, lock] of Object.entries(locks)) {
				const id = `${number}.${depth}.${name}`;
				facts[`lock ${id}`] = signal.aborted ? describeError(signal.reason) : describeLock(lock);
				facts[`wanted ${id}`] = String(lock.wanted.aborted);
				if (name === "slot") facts[`number ${id}`] = String(lock.slot);
			}
		}
	}

	/** Makes calls, and returns the step that ends the innermost block. */
	async #serve() {
		while (!this.#scenario.closing.signal.aborted) {
			const step = await new Promise((resolve) => {
				this.#onStep = resolve;
			});
			if (["leave", "fail", "resign"].includes(step.op)) return step;
			this.#outcome = await this.#call(step).then(() => "ok", describeError);
		}
		return { op: "leave" };
	}

	async #call(step) {
		const { locks, directory, slots, actors } = this.#scenario;
		const { name, keys, mode, ttl, detect = false } = step;
		const limits = { timeout: step.try ? 0 : step.timeout, signal: this.#controller.signal };
		const terms = { ttl, detectDeadlocks: detect };
		if (step.invalidate || step.keepValid) terms.invalidateOnError = !step.keepValid;
		const options = { ...limits, ...terms };
		const access = step.shorthand ? { shared: mode === "pr" } : { mode };
		const locker = step.through ? actors.get(step.through).explicitLock : locks;
		const controller = this.#controller;
		const work = (held, byName) => this.#runBlock(step, controller, held, byName);
		const workOn = (lockName) => (lock) => work(lock, { [lockName]: lock });

		switch (step.op) {
			case "lock":
				if (step.closes) {
					// If it is passed, it makes `await using` mark the value even at a normal end.
					if (step.invalidate) delete options.invalidateOnError;
					return useAndDispose(await locker.acquire(name, { ...options, ...access }), workOn(name));
				}
				return locker.using(name, { ...options, ...access }, workOn(name));
			case "lockAll":
				return locker.usingAll(keys, { ...options, ...access }, (set) =>
					work(set, Object.fromEntries(keys.map((key) => [key, set.get(key)]))),
				);
			case "lockDirectory":
				if (step.explicit) options.inherit = false;
				return directory.usingDirectory({ ...options, ...access }, workOn("directory"));
			case "lockSlot":
				return slots.using(options, workOn("slot"));
			case "lead":
				return locks.lead(name, { ...terms, signal: controller.signal }, workOn(name));
			case "abort":
				return this.#blocks.at(-1).controller.abort(new CanceledError());
			case "convert":
				return this.#convert(step, limits);
			case "renew":
				return this.#findLock(name).renew(ttl);
			case "set":
				return this.#findLock(name).setValue(step.value ?? "");
			default:
				throw new Error(`unknown step ${step.op}`);
		}
	}

	async #convert(step, limits) {
		const lock = this.#findLock(step.name);
		const oldMode = lock.mode;
		await lock.convert(step.mode, limits);
		if (step.cancelAfter) await lock.convert(oldMode);
	}

	async #runBlock(step, controller, held, locks) {
		if (step.cancelAfter) return;
		if (step.extend) await held.renew(step.extend);
		if (step.explicit) this.explicitLock = this.#scenario.sublocksOf(held);
		this.#blocks.push({ signal: held.signal, controller, locks });
		this.#outcome = "ok";
		const end = await this.#serve();
		this.#blocks.pop();
		[this.#releasedLock] = Object.values(locks);
		this.#controller = controller; // lead may campaign again.
		if (this.#scenario.closing.signal.aborted) this.cancel();

		if (end.op === "fail") throw new WorkError();
		if (end.op === "resign") await resign(held, controller, step, end);
	}

	/** @param {string} name */
	#findLock(name) {
		if (name === "released") return this.#releasedLock;
		return this.#blocks.findLast(({ locks }) => name in locks).locks[name];
	}
}

class Scenario {
	closing = new AbortController();
	/** @type {Map<string, string[]>} */
	#yields = new Map();

	constructor({ directory, actors, slotCount, keepValues = false, locksParent = false }) {
		if (directory) {
			this.locks = new lockfs.Locks(`${directory}/keys`, { keepValues });
			this.slots = new lockfs.Slots(`${directory}-slots`, slotCount);
			if (locksParent) this.directory = new lockfs.Locks(directory);
		} else {
			this.locks = new lockfs.FakeLocks({ keepValues });
			this.slots = new lockfs.FakeSlots(slotCount);
			if (locksParent) this.directory = new lockfs.FakeLocks();
		}
		this.directory ??= this.locks;
		this.actors = new Map(actors.map((number) => [number, new Actor(this)]));
	}

	/** @param {lockfs.DirectoryLock} lock */
	sublocksOf(lock) {
		return this.directory === this.locks ? lock : lock.within(this.locks);
	}

	async handle(step) {
		switch (step.op) {
			case "report":
				return this.#report(step);
			case "close":
				return this.#close();
			case "revoke":
				return this.#revoke(step);
			case "watch":
			case "observe":
			case "watchAll":
			case "observeAll":
				return void this.#follow(step);
			case "unfollow":
				return this.actors.get(step.actor).followers.forEach((states) => states.return());
			case "cancel":
				return this.actors.get(step.actor).cancel();
			default:
				return this.actors.get(step.actor).start(step);
		}
	}

	async #close() {
		this.closing.abort();
		for (const actor of this.actors.values()) {
			actor.cancel();
			actor.start({ op: "leave" });
		}
		await Promise.all(Array.from(this.actors.values(), (actor) => actor.ended));
	}

	#revoke({ name, slot }) {
		if (name === "slot") this.slots.revoke(slot);
		else if (name === "directory") this.directory.revokeDirectory();
		else this.locks.revoke(name);
	}

	async #follow({ op, name, actor }) {
		const fact = `${op} ${name} ${actor}`;
		const options = { signal: this.closing.signal };
		const states = name === "directory" ? this.locks[op](options) : this.locks[op](name, options);
		this.actors.get(actor).followers.push(states);
		this.#yields.set(fact, []);
		for await (const state of states) this.#yields.get(fact).push(followers[op](state));
		this.#yields.delete(fact);
	}

	async #report({ keys = [] }) {
		await nextTurn(); // By then, each request to a stand-in has reached its queue.
		const facts = {};
		for (const [name, yields] of this.#yields) facts[name] = yields.join("; ");
		for (const [number, actor] of this.actors) actor.report(facts, number);
		for (const key of keys) {
			if (key === "slot") {
				const { holders, waiters } = await this.slots.status();
				const processes = holders.map(({ host, pid }) => `${host}:${pid}`);
				facts["status slot"] = [`waiters=${waiters}`, ...processes].join("; ");
				continue;
			}
			const { holders, waiters } = await this.locks.status(key);
			facts[`status ${key}`] = [
				`waiters=${waiters} locked=${await this.locks.locked(key)}`,
				...holders.map((holder) => `${holder.mode.toUpperCase()} ${describeHolder(holder)}`),
			].join("; ");
			facts[`value ${key}`] = String(await this.locks.readValue(key));
		}
		return facts;
	}
}

let scenario;
for await (const line of createInterface({ input: process.stdin })) {
	const step = JSON.parse(line);
	let facts;
	if (step.op === "open") scenario = new Scenario(step);
	else facts = await scenario.handle(step);
	console.log(JSON.stringify(facts ?? {}));
}
process.exit(); // Held locks would keep the process alive.
