// Uses the package's types as an application would. make lint checks it; nothing runs it.
import * as declared from "lockfs";
import implemented from "../../../../fs/node/lockfs.js";

implemented satisfies Record<Exclude<keyof typeof declared, "default">, unknown>;

const orders: declared.Locks = new declared.FakeLocks({ keepValues: true });
(await orders.using(1234, { timeout: 5000 }, async ({ token }) => token)) satisfies bigint;
(await orders.lead("leader", ({ value }) => value.toString())) satisfies string;
// @ts-expect-error: a timeout is a number of milliseconds
await orders.acquire("1234", { timeout: "5s" });

await using lock = await orders.acquire("1234");
lock.token satisfies bigint;
await using accounts = await orders.acquireAll(["alice", 7], { timeout: 5000 });
accounts.get(7).token satisfies bigint;
// @ts-expect-error: a string would be taken for its characters
await orders.usingAll("alice", () => {});

(await orders.usingDirectory({ mode: "PR" }, ({ mode }) => mode)) satisfies declared.Mode;
await lock.convert("pr", { timeout: 5000, signal: lock.wanted });
// @ts-expect-error: there is no such mode
await lock.convert("shared");
(await orders.status(7)).holders[0]?.since satisfies Date | undefined;
for await (const value of orders.watch("banner")) value satisfies Buffer | null;
for await (const leader of orders.observe("leader")) leader?.token satisfies bigint | undefined;

const partner: declared.Slots = new declared.FakeSlots(2);
(await partner.using({ invalidateOnError: true }, ({ slot }) => slot)) satisfies number;
// @ts-expect-error: a slot is always exclusive
await partner.acquire({ shared: true });

(await orders.usingDirectory({ inherit: false }, (directory) =>
	directory.within(orders).using(7, ({ token }) => token),
)) satisfies bigint;

// Mocks that were written for version 0.10 must keep compiling.
const mockSignal = new AbortController().signal;
const mockBase = {
	signal: mockSignal,
	run: <T,>(work: () => T) => work(),
	release: async () => {},
	[Symbol.asyncDispose]: async () => {},
};
const mockLock: declared.Lock = {
	...mockBase,
	token: 1n,
	mode: "ex",
	value: Buffer.alloc(0),
	valid: true,
	wanted: mockSignal,
	setValue: async () => {},
	convert: async () => {},
};
({ ...mockBase, get: () => mockLock }) satisfies declared.LockSet;
({
	using: partner.using,
	acquire: async () => ({ ...mockLock, slot: 1 }),
}) satisfies declared.Slots;
(async () => mockLock) satisfies declared.Locks["acquireDirectory"];
(await partner.status()) satisfies declared.Status;

// So must a mock of Locks from version 0.11.
declare const olderLocks: Omit<declared.Locks, "watchAll" | "observeAll">;
export const mockLocks = (): declared.Locks => olderLocks;
for await (const members of mockLocks().observeAll()) members satisfies unknown;

// The README shows how to get types all the same.
const lists: AsyncIterable<Map<string, declared.Leader> | null> = mockLocks().observeAll();
for await (const members of lists) members?.get("a")?.token satisfies bigint | undefined;
