"""Starts each kind of server, and sends it requests."""

import http.client
import os
import signal
import socket
from contextlib import closing, suppress
from pathlib import Path

import celery
from hosts import PATIENCE, Host, spawn, wait_until


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Server:
    def __init__(self, name: str, command: str, host: Host) -> None:
        self.host = host
        self.port = 8000 + host.number
        command = command.format(port=self.port, host=host.name)
        self._master = spawn(f"{name}-{host.name}", f"env MOUNT={host.mount} {command}")

    def request(self, action: str) -> str:
        raise NotImplementedError

    def replace_workers(self) -> None:
        old_workers = self._workers()
        for pid in old_workers:
            os.kill(pid, signal.SIGKILL)
        wait_until(
            "the workers are replaced",
            lambda: len(self._workers() - old_workers) == len(old_workers),
        )

    def stop(self) -> None:
        self._master.terminate()
        self._master.wait(PATIENCE)

    def _workers(self) -> set[int]:
        workers = set()
        for path in Path("/proc").glob("[0-9]*/status"):
            with suppress(OSError):  # The process has exited.
                if f"\nPPid:\t{self._master.pid}\n" in path.read_text():
                    workers.add(int(path.parent.name))
        return workers


class WebServer(Server):
    def __init__(self, name: str, command: str, host: Host) -> None:
        super().__init__(name, command, host)
        wait_until(f"{name} listens", lambda: is_listening(self.port))

    def request(self, action: str) -> str:
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, PATIENCE)) as connection:
            connection.request("GET", f"/{action}")
            return connection.getresponse().read().decode()


class CeleryWorker(Server):
    _client = celery.Celery(broker="redis://127.0.0.1", backend="file:///run/results")

    def request(self, action: str, **options: float) -> str:
        task = self._client.send_task("perform", [action], queue=self.host.name, **options)
        return str(task.get(PATIENCE, interval=0.05))
