"""Two lockfs hosts in the namespaces of run.sh. Only the first votes, so the second may fail."""

import os
import re
import select
import shlex
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

LOCKFS = shlex.quote(os.environ["LOCKFS_BIN"])
PATIENCE = 120  # seconds


def run(command: str) -> None:
    subprocess.run(shlex.split(command), check=True, stdout=subprocess.DEVNULL)


def spawn(log_name: str, command: str) -> subprocess.Popen[bytes]:
    with Path(os.environ["LOGS"], f"{log_name}.log").open("a") as log:
        return subprocess.Popen(
            shlex.split(command),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting until {what}")
        time.sleep(0.1)


def make_network() -> None:
    run("ip link set lo up")
    run("ip netns add host1")
    run("ip netns add host2")
    run("ip link add wire netns host1 type veth peer name wire netns host2")
    for number in (1, 2):
        run(f"ip -n host{number} address add 10.77.0.{number}/24 dev wire")
        run(f"ip -n host{number} link set lo up")
        run(f"ip -n host{number} link set wire up")


def set_link(state: str) -> None:
    run(f"ip -n host1 link set wire {state}")


class Host:
    def __init__(self, number: int) -> None:
        self.number = number
        self.name = f"host{number}"
        self.mount = Path(f"/run/{self.name}")
        self._data_dir = f"/run/{self.name}.data"

    def start(self) -> None:
        command = (
            f"nsenter --net=/run/netns/{self.name} {LOCKFS} mount --mkdir {self.mount}"
            f" --data-dir {self._data_dir} --name {self.name} --bind 10.77.0.{self.number}:7420"
            " --insecure --voters 1 --protect-mount-point=false"
        )
        if self.number > 1:
            command += " --join 10.77.0.1"
        spawn(self.name, command)
        wait_until(f"{self.name} is mounted", self._is_mounted)

    def reload(self) -> None:
        run(f"{LOCKFS} reload --data-dir {self._data_dir}")

    def stop(self) -> None:
        # After a reload, the daemon is not the process that we started.
        status = (self.mount / ".lockfs/status").read_text()
        (pid,) = re.findall(r"^pid=(\d+)$", status, re.MULTILINE)
        daemon = os.pidfd_open(int(pid))
        signal.pidfd_send_signal(daemon, signal.SIGTERM)
        wait_until(f"{self.name} exits", lambda: select.select([daemon], [], [], 0)[0])
        os.close(daemon)

    def _is_mounted(self) -> bool:
        return f" {self.mount} " in Path("/proc/mounts").read_text()
