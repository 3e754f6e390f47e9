// See TestNestedKeyFailsWithoutTheHostsPIDNamespace.
import { Locks } from "../../../../fs/node/lockfs.js";

const orders = new Locks(process.argv[2]);
const tenant = await orders.acquireDirectory();
await tenant.acquire("7", { timeout: 20_000 }).catch((error) => console.log(error.message));
await tenant.convert("pr");
const reader = await tenant.acquire("7", { shared: true, timeout: 20_000 });
await reader.release();
await tenant.release();
