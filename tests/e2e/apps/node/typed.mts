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

(await orders.usingDirectory((directory) =>
	directory.within(orders).using(7, ({ token }) => token),
)) satisfies bigint;

// @ts-expect-error: only sublocks pass a directory's lock
await orders.acquireDirectory({ inherit: true });
// @ts-expect-error: the same
lock.run(() => {});

(await lock.renew(5000)) satisfies void;
// @ts-expect-error: a TTL is a number of milliseconds
await accounts.renew("5s");
(await partner.status()) satisfies declared.Status;
(await orders.acquireDirectory({ inherit: false })) satisfies declared.DirectoryLock;
for await (const values of orders.watchAll()) values?.get("a") satisfies Buffer | undefined;
for await (const members of orders.observeAll()) {
	members?.get("a")?.token satisfies bigint | undefined;
	// @ts-expect-error: it is null in an outage
	members.get("a");
}

await using registration = orders.register("web1", "10.0.0.1:80", {
	check: async ({ signal }) => !signal.aborted,
});
registration.error satisfies Error | null;
(await registration.close()) satisfies void;
// @ts-expect-error: a member needs a value
orders.register("web1");
