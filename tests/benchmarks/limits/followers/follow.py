"""Prints the number of a directory's members after each change."""

import sys

import lockfs

for members in lockfs.Locks(sys.argv[1], lazy=True).observe_all():
    if members is not None:
        print(len(members), flush=True)
