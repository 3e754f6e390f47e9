"""Migrates a tenant in a FastAPI server, while other requests try to lock its orders."""

import json
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

import lockfs
import uvicorn
from fastapi import Depends, FastAPI
from starlette.concurrency import run_in_threadpool
from test_tasks import is_free

app = FastAPI()
orders = lockfs.Locks(os.environ["M"] + "/orders", lazy=True)
has_begun = threading.Event()
may_finish = lockfs.Event()


def whole_tenant():
    with orders.lock_directory() as tenant:
        yield tenant


tenant_lock = Depends(whole_tenant)


@app.get("/migrate")
async def migrate(tenant=tenant_lock):
    has_begun.set()
    await may_finish.wait_async()  # The dependency's thread serves other requests meanwhile.
    return [await run_in_threadpool(is_free, tenant, order) for order in "123"]


@app.get("/ship")
def ship():
    return is_free(orders, "1")


def get(path):
    connection = HTTPConnection(*listener.getsockname())
    connection.request("GET", path)
    return json.load(connection.getresponse())


listener = socket.create_server(("127.0.0.1", 0))
server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
threading.Thread(target=server.run, args=([listener],), daemon=True).start()

with ThreadPoolExecutor() as clients:
    migration = clients.submit(get, "/migrate")
    has_begun.wait()
    shipped = [get("/ship") for _ in range(3)]
    may_finish.set()
assert shipped == [False] * 3, shipped
assert migration.result() == [True] * 3, migration.result()

with orders.lock("1"):  # The dependency ends after the response.
    pass
assert get("/ship")
