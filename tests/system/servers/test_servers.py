"""Runs each kind of server on two hosts, and makes the second host fail. Start it with run.sh."""

import os
import sys
import threading
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from celery.exceptions import SoftTimeLimitExceeded
from hosts import Host, make_network, run, set_link, spawn, wait_until
from servers import CeleryWorker, Server, WebServer, is_listening

HOSTS = (Host(1), Host(2))
CLIENTS = 2  # of each server, which leaves two of its four workers for other requests
OUTAGE_ERRORS = frozenset({"DisconnectedError", "NotMountedError", "LostError", "LockTimeoutError"})


def setUpModule() -> None:
    run("mount -t tmpfs tmpfs /run")
    os.mkdir("/run/orders")
    make_network()
    for host in HOSTS:
        host.start()


class Load:
    """Keeps a server selling, and records its answers."""

    def __init__(self, server: Server) -> None:
        self.invoices: list[int] = []
        self.errors: set[str] = set()
        self._server = server
        self._is_stopping = False
        self._clients = [threading.Thread(target=self._buy) for _ in range(CLIENTS)]
        for client in self._clients:
            client.start()

    def await_progress(self) -> None:
        goal = len(self.invoices) + 30
        wait_until(f"{self._server.host.name} sells", lambda: len(self.invoices) >= goal)

    def stop(self) -> None:
        self._is_stopping = True
        for client in self._clients:
            client.join()

    def _buy(self) -> None:
        while not self._is_stopping:
            try:
                answer = self._server.request("sell")
            except Exception as error:
                answer = repr(error)
            if answer.isdigit():
                self.invoices.append(int(answer))
            else:
                self.errors.add(answer)
                time.sleep(0.05)


class Faults:
    """The tests that every kind of server must pass."""

    server_class: type[Server] = WebServer
    command: str
    invoices: list[int] = []  # of all tests

    @classmethod
    def setUpClass(cls) -> None:
        cls.healthy = cls.server_class(cls.__name__, cls.command, HOSTS[0])
        cls.addClassCleanup(cls.healthy.stop)
        cls.faulty = cls.server_class(cls.__name__, cls.command, HOSTS[1])
        cls.addClassCleanup(cls.faulty.stop)

    def tearDown(self) -> None:
        orders = self.healthy.host.mount / "orders"
        wait_until("no lock and no key file is left", lambda: not os.listdir(orders))
        self.assertEqual(len(self.invoices), len(set(self.invoices)), "an invoice number repeats")

    @contextmanager
    def selling(self, server: Server, allowed: frozenset[str] = frozenset()) -> Iterator[Load]:
        """Check that the server sells before and after the block, with only the allowed errors."""
        load = Load(server)
        try:
            load.await_progress()
            yield load
            load.await_progress()
        finally:
            load.stop()
            self.invoices.extend(load.invoices)
            self.assertEqual(load.errors - allowed, set())

    def test_coordination(self) -> None:
        servers = [self.healthy, self.faulty] * 10
        with ThreadPoolExecutor(4) as pool:
            answers = set(pool.map(lambda server: server.request("coordinate"), servers))
        self.assertEqual(answers, {"alone"})

    def test_reload(self) -> None:
        with self.selling(self.healthy), self.selling(self.faulty) as load:
            self.faulty.host.reload()
            load.await_progress()
            self.healthy.host.reload()

    def test_restart(self) -> None:
        with self.selling(self.healthy) as healthy_load, self.selling(self.faulty, OUTAGE_ERRORS):
            self.faulty.host.stop()
            self.assertEqual(self.faulty.request("hurry"), "NotMountedError")
            healthy_load.await_progress()
            self.faulty.host.start()

    def test_workers_start_during_a_restart(self) -> None:
        self.faulty.host.stop()
        self.faulty.replace_workers()
        self.assertEqual(self.faulty.request("hurry"), "NotMountedError")
        self.faulty.host.start()
        with self.selling(self.healthy), self.selling(self.faulty):
            pass

    def test_partition(self) -> None:
        held = Path("/run/orders/held")
        held.unlink(missing_ok=True)
        with self.selling(self.healthy) as healthy_load, self.selling(self.faulty, OUTAGE_ERRORS):
            with ThreadPoolExecutor(1) as pool:
                holder = pool.submit(self.faulty.request, "hold")
                wait_until("the lock is held", held.exists)
                set_link("down")
                self.assertEqual(holder.result(), "LostError")
            self.assertEqual(self.faulty.request("hurry"), "LockTimeoutError")
            healthy_load.await_progress()
            set_link("up")


GUNICORN = "/usr/bin/gunicorn shop --bind 127.0.0.1:{port} --timeout 120"


class GunicornSync(Faults, unittest.TestCase):
    command = GUNICORN + " --workers 4 --preload"


class GunicornGevent(Faults, unittest.TestCase):
    command = GUNICORN + " --workers 1 --worker-class gevent"


class UWSGI(Faults, unittest.TestCase):
    command = (
        "uwsgi-core --plugin python3 --module shop --http-socket 127.0.0.1:{port}"
        " --master --processes 4 --enable-threads --die-on-term --disable-logging"
    )


class UWSGIWithoutThreads(UWSGI):
    command = UWSGI.command.replace(" --enable-threads", "")


class Celery(Faults, unittest.TestCase):
    server_class = CeleryWorker
    command = (
        "/usr/bin/python3 -m celery --app tasks worker --concurrency 4"
        " --queues {host} --hostname {host} --without-mingle --without-gossip"
    )

    @classmethod
    def setUpClass(cls) -> None:
        os.mkdir("/run/results")
        broker = spawn("redis", "redis-server --bind 127.0.0.1 --dir /run")
        cls.addClassCleanup(broker.wait)
        cls.addClassCleanup(broker.terminate)
        wait_until("Redis listens", lambda: is_listening(6379))
        super().setUpClass()

    def test_soft_time_limit_leaks_no_lock(self) -> None:
        for _ in range(30):
            with self.assertRaises(SoftTimeLimitExceeded):
                self.faulty.request("churn", soft_time_limit=0.3)


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("this test changes mounts and the network; start it with make test-servers")
    unittest.main(warnings="ignore")
