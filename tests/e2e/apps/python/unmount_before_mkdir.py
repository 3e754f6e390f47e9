"""Unmounts the directory in its argument just before the package creates a directory in it."""

import os
import subprocess
import sys

import lockfs

mount_point = sys.argv[1]
real_mkdir = os.mkdir


def unmount_and_mkdir(*args, **kwargs):
    subprocess.run(["umount", "--lazy", mount_point], check=True)
    real_mkdir(*args, **kwargs)


os.mkdir = unmount_and_mkdir
try:
    lockfs.Locks(f"{mount_point}/orders")
except lockfs.NotMountedError:
    pass
else:
    sys.exit("Locks did not notice that the mount is gone")
