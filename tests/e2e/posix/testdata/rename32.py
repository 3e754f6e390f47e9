"""rename32.py FROM TO makes the system call that a 32-bit program on x86-64 makes for rename(2)."""

import ctypes
import mmap
import struct
import sys

MAP_32BIT = 0x40
FROM, TO = 1024, 2048

protection = mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC
page = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE | MAP_32BIT, protection)
start = ctypes.addressof(ctypes.c_char.from_buffer(page))
page.write(b"\x53")  # push rbx
page.write(struct.pack("<BI", 0xB8, 38))  # mov eax, __NR_rename
page.write(struct.pack("<BI", 0xBB, start + FROM))  # mov ebx
page.write(struct.pack("<BI", 0xB9, start + TO))  # mov ecx
page.write(b"\xcd\x80\x5b\xc3")  # int 0x80; pop rbx; ret
for offset, path in (FROM, sys.argv[1]), (TO, sys.argv[2]):
    page.seek(offset)
    page.write(path.encode())
sys.exit(-ctypes.CFUNCTYPE(ctypes.c_int)(start)())
