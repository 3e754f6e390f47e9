// A worker of the shop, and its migration; see README.md.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { keyName, Locks, Slots } from "lockfs";

const [root, command, name, ...extra] = process.argv.slice(2);
const isWorker = command === "work" && name !== undefined && extra.length === 0;
const isMigration = command === "migrate" && name === undefined;
if (!isWorker && !isMigration) {
	console.error("usage: shop.mjs ROOT work NAME | shop.mjs ROOT migrate");
	process.exit(2);
}

const orderIds = [1, 2, 3, 4, 5];
const orders = new Locks(`${root}/orders/${keyName("acme")}`, { keepValues: true });
const partner = new Slots(`${root}/partner`, 2);
const settings = new Locks(`${root}/settings`, { keepValues: true });
const leaders = new Locks(`${root}/leaders`);

const say = (text) => console.log(`${name ?? "migration"}: ${text}`);
const textOf = (value) => value.toString().trim();
const aborted = (signal) => signal.aborted || once(signal, "abort");

/** Needs no lock on the tenant, because an order's own lock already keeps a migration out. */
async function sell() {
	for (;;) {
		for (const id of orderIds) {
			await orders.using(id, async ({ value, setValue }) => {
				await callPartner();
				const items = Number(textOf(value)) + 1;
				await setValue(String(items));
				say(`order ${id} has ${items} items`);
			});
		}
	}
}

/** The partner accepts two calls at a time from the whole cluster. */
function callPartner() {
	return partner.using(async ({ slot }) => {
		say(`calling the partner in slot ${slot}`);
		await sleep(200);
		say(`done with slot ${slot}`);
	});
}

/** A leader that hangs stops renewing its lock, and is replaced. */
function lead() {
	return leaders.lead("shop", { ttl: 10_000 }, async ({ setValue, renew, signal }) => {
		await setValue(name);
		for (;;) {
			await sleep(1000, undefined, { signal }); // A real leader would do a round of its work here.
			await renew();
		}
	});
}

async function followLeader() {
	for await (const leader of leaders.observe("shop")) {
		if (leader === null) say("there is no leader");
		else if (leader.value.length > 0) say(`the leader is ${leader.value}`);
	}
}

async function watchBanner() {
	for await (const banner of settings.watch("banner")) {
		if (banner !== null) say(`the banner is "${textOf(banner)}"`);
	}
}

/** The cache cannot be stale, because a writer has to wait until every worker has given it up. */
async function cacheCatalog() {
	for (;;) {
		await settings.using("catalog", { shared: true }, async ({ value, wanted }) => {
			say(`cached the catalog "${textOf(value)}"`);
			await aborted(wanted);
		});
	}
}

/** The lock on the tenant's directory pauses all of its orders, except those locked through it. */
function migrate() {
	return orders.usingDirectory(async (directory) => {
		say("started");
		let total = 0;
		for (const id of orderIds) {
			await directory.using(id, async ({ value, setValue }) => {
				total += Number(textOf(value));
				await setValue("0");
			});
		}
		say(`moved ${total} items`);
	});
}

if (isWorker) await Promise.all([sell(), lead(), followLeader(), watchBanner(), cacheCatalog()]);
else await migrate();
