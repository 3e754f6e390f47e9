"""A small shop: shop.py ROOT work NAME, or shop.py ROOT migrate. See README.md."""

import asyncio
import itertools
import os
import sys

import lockfs

TENANT = "acme"
ORDERS = range(1, 6)


class Shop:
    def __init__(self, root: str, name: str) -> None:
        self.name = name
        self.orders = lockfs.Locks(f"{root}/orders/{lockfs.key_name(TENANT)}")
        self.partner = lockfs.Slots(f"{root}/partner", 2)
        self.settings = lockfs.Locks(f"{root}/settings")
        self.leaders = lockfs.Locks(f"{root}/leaders")

    def say(self, text: str) -> None:
        os.write(1, f"{self.name}: {text}\n".encode())

    async def work(self) -> None:
        await asyncio.gather(
            self.sell(),
            self.leaders.alead("shop", self.lead, ttl=10),
            self.follow_leader(),
            self.follow_banner(),
            self.cache_catalog(),
        )

    async def sell(self) -> None:
        """An order needs no lock on its tenant. A migration waits for it anyway."""
        for order in itertools.cycle(ORDERS):
            async with self.orders.lock(order) as lock:
                await self.call_partner()
                items = int(lock.value or b"0") + 1
                await lock.aset_value(b"%d" % items)
                self.say(f"order {order} has {items} items")

    async def call_partner(self) -> None:
        """The partner allows two calls at a time, from all of our hosts together."""
        async with self.partner.lock() as lock:
            self.say(f"calling the partner in slot {lock.slot}")
            await asyncio.sleep(0.2)
            self.say(f"done with slot {lock.slot}")

    async def lead(self, lock: lockfs.Lock) -> None:
        """A leader that hangs stops renewing its lock, and is replaced."""
        await lock.aset_value(self.name.encode())
        while True:
            await asyncio.sleep(1)  # A real leader would do a round of its work here.
            await lock.arenew()

    async def follow_leader(self) -> None:
        async for leader in self.leaders.aobserve("shop"):
            if leader is None:
                self.say("there is no leader")
            elif leader.value:
                self.say(f"the leader is {leader.value.decode()}")

    async def follow_banner(self) -> None:
        async for banner in self.settings.awatch("banner"):
            if banner is not None:  # None means that this host cannot know.
                self.say(f'the banner is "{banner.decode().strip()}"')

    async def cache_catalog(self) -> None:
        """The catalog cannot change while we share its lock, so keep that until a writer waits."""
        while True:
            async with self.settings.lock("catalog", shared=True) as lock:
                self.say(f'cached the catalog "{lock.value.decode().strip()}"')
                await lock.wanted.wait_async()

    def migrate(self) -> None:
        """The directory's lock keeps everybody else from the tenant's orders."""
        with self.orders.lock_directory() as tenant:
            self.say("started")
            total = 0
            for order in ORDERS:
                with tenant.lock(order) as lock:
                    total += int(lock.value or b"0")
                    lock.set_value(b"0")
            self.say(f"moved {total} items")


if __name__ == "__main__":
    if len(sys.argv) == 4 and sys.argv[2] == "work":
        asyncio.run(Shop(sys.argv[1], sys.argv[3]).work())
    elif sys.argv[2:] == ["migrate"]:
        Shop(sys.argv[1], "migration").migrate()
    else:
        print("usage: shop.py ROOT work NAME | shop.py ROOT migrate", file=sys.stderr)
        sys.exit(2)
