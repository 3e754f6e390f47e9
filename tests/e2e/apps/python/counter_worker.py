"""Increments a shared counter until the file END exists: counter_worker.py DIR END.

It prints each new count. See java_server_test.go.
"""

import os
import sys

import lockfs

directory, end = sys.argv[1:]
counters = lockfs.Locks(directory, keep_values=True)
while not os.path.exists(end):
    with counters.lock("visits") as lock:
        count = int(lock.value or b"0") + 1
        lock.set_value(b"%d" % count)
    print(count, flush=True)
