"""A server that uses what systemd offers to a main process, and does what a test tells it to.

It reads orders from the pipe "orders" in its working directory, and appends what happens to the
file "log". It has a worker, which logs the signals that reach it.
"""

import array
import os
import select
import signal
import socket
import sys
import time


def log(line: str) -> None:
    with open("log", "a") as file:
        print(line, file=file)


def notify(text: str, *files: int) -> None:
    address = os.environ["NOTIFY_SOCKET"]
    if address.startswith("@"):
        address = "\0" + address[1:]
    control = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", files))] if files else []
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.sendmsg([text.encode()], control, 0, address)


def await_manager() -> None:
    """Returns when the manager has handled all earlier notifications."""
    reader, writer = os.pipe()
    notify("BARRIER=1", writer)
    os.close(writer)
    os.read(reader, 1)
    os.close(reader)


def is_named_in(variable: str) -> bool:
    return os.environ.get(variable) == str(os.getpid())


def reload(*_: object) -> None:
    notify(f"RELOADING=1\nMONOTONIC_USEC={time.monotonic_ns() // 1000}")
    log(f"reloaded {os.getpid()}")
    notify("READY=1")


def start_worker() -> None:
    reader, writer = os.pipe()
    if os.fork() == 0:
        signal.signal(signal.SIGHUP, lambda *_: log("the worker got HUP"))
        os.close(writer)
        time.sleep(1e6)
    os.close(writer)
    os.read(reader, 1)  # until the worker handles signals
    os.close(reader)


def notify_from_helper(text: str) -> None:
    helper = os.fork()
    if helper == 0:
        notify(text)
        await_manager()
        os._exit(0)
    os.waitpid(helper, 0)


def hand_over(announcer: str) -> None:
    """Returns in a new process. The "old" or the "new" one tells the manager."""
    old = os.getpid()
    reader, writer = os.pipe()
    new = os.fork()
    if new != 0:
        if announcer == "old":
            notify(f"MAINPID={new}")
        else:
            os.read(reader, 1)
        os._exit(0)
    if announcer == "new":
        notify(f"MAINPID={os.getpid()}")
        await_manager()
        os.write(writer, b".")
    while os.getppid() == old:
        time.sleep(0.01)
    log(f"successor {os.getpid()}")


def store(text: str) -> None:
    reader, writer = os.pipe()
    os.write(writer, text.encode())
    notify("FDSTORE=1\nFDPOLL=0", reader)


def obey(order: str, argument: str) -> None:
    if order == "notify":
        notify(argument)
        await_manager()
    elif order == "helper":
        notify_from_helper(argument)
    elif order == "hand-over":
        hand_over(argument)
    elif order == "store-and-exit":
        store(argument)
        os._exit(3)
    elif order == "exit":
        os._exit(int(argument))
    elif order == "hang":
        time.sleep(1e6)
    else:
        sys.exit(f"unknown order: {order}")


def main() -> None:
    if is_named_in("LISTEN_PID"):
        log(f"restored {os.read(3, 100).decode()}")
        os.close(3)
    if is_named_in("SYSTEMD_EXEC_PID"):
        log("started by systemd")
    has_watchdog = is_named_in("WATCHDOG_PID")

    start_worker()
    signal.signal(signal.SIGHUP, reload)
    signal.signal(signal.SIGRTMIN + 1, reload)
    signal.signal(signal.SIGUSR1, lambda *_: log("got USR1"))
    orders = os.open("orders", os.O_RDWR)
    log(f"listening {os.getpid()}")
    while True:
        if has_watchdog:
            notify("WATCHDOG=1")
        if select.select([orders], [], [], 0.2)[0]:
            line = os.read(orders, 4096).decode().strip()
            order, _, argument = line.partition(" ")
            obey(order, argument)
            log(f"done: {line}")


main()
