"""Mixins that give a test case `locks`, `slots` and `revoke`, on the stand-ins or on $M.

`leaders` is like `locks`, without keep_values.
"""

import os
import subprocess
import tempfile

import lockfs


class OnFakes:
    revocation = "it was revoked"  # a pattern for the cause of the loss

    def setUp(self) -> None:
        self.locks = lockfs.FakeLocks(keep_values=True)
        self.leaders = lockfs.FakeLocks()
        self.slots = lockfs.FakeSlots(1)

    def revoke(self, key: str) -> None:
        self.locks.revoke(key)


class OnMount:
    revocation = r"revoked by \S+ on \S+"

    def setUp(self) -> None:
        self.top = tempfile.mkdtemp(dir=os.environ["M"])
        self.locks = lockfs.Locks(f"{self.top}/keys", keep_values=True)
        self.leaders = lockfs.Locks(f"{self.top}/leaders")
        self.slots = lockfs.Slots(f"{self.top}/slots", 1)

    def revoke(self, key: str) -> None:
        command = [os.environ["BIN"], "revoke", f"{self.top}/keys/{key}"]
        subprocess.run(command, check=True, capture_output=True)
