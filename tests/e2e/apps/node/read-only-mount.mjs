// The arguments are a mount point, and a read-only bind mount of it.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { rmdirSync } from "node:fs";

import { BusyError, Locks } from "../../../../fs/node/lockfs.js";

const [mountPoint, volume] = process.argv.slice(2);
const longKey = "a/b ".repeat(100);
const value = "v".repeat(5000); // It is too large to come with the grant.
const writable = new Locks(`${mountPoint}/orders`, { keepValues: true });
const gone = new Locks(`${mountPoint}/gone`);
execFileSync("sh", ["-c", `printf ${value} >${mountPoint}/orders/a`]);

// The channel starts on the read-only mount, and outlasts the directory that it was opened in.
const readOnly = new Locks(`${volume}/orders`, { keepValues: true });
await new Locks(`${volume}/gone`).usingDirectory({ mode: "nl" }, () => {});
const reader = await readOnly.acquire("a", { shared: true });
rmdirSync(`${mountPoint}/gone`);
assert.equal(String(reader.value), value);
await assert.rejects(writable.acquire("a", { timeout: 0 }), BusyError);

await writable.using(longKey, (lock) => lock.setValue("long"));
assert.equal(await readOnly.using(longKey, { shared: true }, (lock) => `${lock.value}`), "long");

await reader.convert("ex");
await assert.rejects(reader.setValue("new"), { code: "EROFS" });
await reader.release();
assert.equal(await writable.using("a", (lock) => String(lock.value)), value);
await gone.using("a", () => {});
