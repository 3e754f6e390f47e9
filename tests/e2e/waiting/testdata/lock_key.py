"""lock_key.py [-n | -w DURATION] PATH is the "key" form of goProgram in main_test.go."""

import os
import subprocess
import sys

import lockfs

TIMEOUTS = {"": None, "-w 10m": 600, "-w 300ms": 0.3, "-n": 0}

*flags, path = sys.argv[1:]
locks = lockfs.Locks(os.path.dirname(path), keep_values=True)
subprocess.run(["sh", "-c", os.environ["GATE"]], check=True)
try:
    with locks.lock(os.path.basename(path), timeout=TIMEOUTS[" ".join(flags)]):
        pass
except Exception as error:
    print(repr(error))
    if isinstance(error, (lockfs.BusyError, lockfs.LockTimeoutError)):
        sys.exit(1)
    if isinstance(error, (lockfs.DisconnectedError, lockfs.NotMountedError)):
        sys.exit(69)
    sys.exit(70)
