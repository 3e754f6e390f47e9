"""See TestNestedKeyFailsWithoutTheHostsPIDNamespace."""

import sys

import lockfs

orders = lockfs.Locks(sys.argv[1])
with orders.lock_directory() as tenant:
    try:
        with tenant.lock("7", timeout=20):
            pass
    except lockfs.LockError as error:
        print(error)
    tenant.convert("pr")
    with tenant.lock("7", shared=True, timeout=20):
        pass
