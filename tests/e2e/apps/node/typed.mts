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
