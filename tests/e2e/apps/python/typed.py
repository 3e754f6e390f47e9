"""Uses the package's types as an application would. make lint checks it; nothing runs it."""

import threading
import uuid

import lockfs


def charge(orders: lockfs.Locks) -> int:
    with orders.lock(1234, timeout=5, ttl=0.5) as lock:
        lock.set_value(lock.value + b"!")
        lock.set_value("text")  # type: ignore[arg-type]
        return lock.token


def transfer(source: uuid.UUID, target: uuid.UUID) -> int:
    with lockfs.Locks("/locks/accounts", lazy=True).lock_all([source, target]) as locks:
        return locks[source].token


async def read(orders: lockfs.Locks) -> bytes:
    async with orders.lock("1234", shared=True) as lock:
        return lock.value


async def token_of(lock: lockfs.Lock) -> int:
    return lock.token


async def lead() -> int:
    locks = lockfs.FakeLocks()
    return charge(locks) + locks.lead("a", lambda x: x.token) + await locks.alead("b", token_of)


def inspect(locks: lockfs.Locks, stop: threading.Event) -> bool:
    request = locks.lock("a")
    is_valid = request.acquire().valid
    request.release()
    token = locks.lead("a", lambda x: x.token, stop=stop)
    return is_valid and locks.locked("a") and token is None


def migrate(orders: lockfs.Locks, partner: lockfs.Slots) -> int:
    with orders.lock_directory(mode="pr", invalidate_on_error=False) as lock:
        lock.convert("ex", timeout=5)
        with partner.lock(timeout=5) as call:
            return 0 if lock.wanted.is_set() else call.slot


async def migrate_order(tenants: lockfs.Locks, orders: lockfs.Locks) -> int:
    async with tenants.lock_directory() as directory:
        async with directory.lock("a"), directory.within(orders).lock_all([7]) as locks:
            return locks[7].token


async def follow(locks: lockfs.Locks) -> str:
    for value in locks.watch("a"):
        value.decode()  # type: ignore[union-attr]
    async for leader in locks.aobserve("a"):
        if leader:
            return leader.host
    for values in locks.watch_all():
        values.get("a")  # type: ignore[union-attr]
    async for members in locks.aobserve_all():
        if members:
            return members["a"].host
    async with lockfs.FakeSlots(2).lock() as call:
        await call.wanted.wait_async()
    return (await locks.astatus("a")).holders[0].since.isoformat()


async def serve(web: lockfs.Locks) -> bool:
    async def is_healthy() -> bool:
        return True

    web.register("a", "text").close()  # type: ignore[arg-type]
    with web.register("a", b"address", ttl=None, check=lambda: True) as first:
        async with web.aregister("b", b"address", check=is_healthy) as second:
            return first.error is None or isinstance(second.error, lockfs.UnhealthyError)
