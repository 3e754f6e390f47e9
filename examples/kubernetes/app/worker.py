"""Works on one order again and again. However many replicas run, only one works at a time."""

import signal
import sys
import time

import lockfs

DIRECTORY = "/run/lockfs/locks/shop/orders"
is_stopping = False


def stop(*_: object) -> None:
    global is_stopping
    is_stopping = True


def work(orders: lockfs.Locks) -> None:
    while not is_stopping:
        with orders.lock("order-1", timeout=20) as lock:
            print("started with token", lock.token, flush=True)
            time.sleep(0.2)
            print("finished with token", lock.token, flush=True)


def main() -> None:
    signal.signal(signal.SIGTERM, stop)  # finish the current order when the pod is evicted
    while not is_stopping:
        try:
            work(lockfs.Locks(DIRECTORY))
        except lockfs.LockError as error:
            # On a new node, this pod may start before the agent has mounted the tree.
            print("retrying:", error, file=sys.stderr)
            time.sleep(1)


if __name__ == "__main__":
    main()
