"""holder.py DIR KEY FILE: appends to FILE until the key's lock is lost, and prints the cause."""

import sys

import lockfs

directory, key, path = sys.argv[1:]
locks = lockfs.Locks(directory, keep_values=True)
try:
    with locks.lock(key) as lock, open(path, "ab", buffering=0) as file:
        while not lock.lost.wait(0.02):
            file.write(b"old\n")
except lockfs.LostError as error:
    print(error, flush=True)
