package conn

import (
	"fmt"
	"iter"
	"sync/atomic"
)

// opcodeNames are the names of the opcodes that the kernel sends.
var opcodeNames = [opcodes]string{
	opLookup: "lookup", opForget: "forget", opGetattr: "getattr", 4: "setattr", opReadlink: "readlink", 6: "symlink", 8: "mknod", 9: "mkdir", 10: "unlink", 11: "rmdir",
	12: "rename", 13: "link", opOpen: "open", opRead: "read", opWrite: "write", opStatfs: "statfs", opRelease: "release", opFsync: "fsync",
	21: "setxattr", opGetxattr: "getxattr", opListxattr: "listxattr", 24: "removexattr", opFlush: "flush", opInit: "init",
	opOpendir: "opendir", opReaddir: "readdir", opReleasedir: "releasedir", 30: "fsyncdir", 31: "getlk", opSetlk: "setlk", opSetlkw: "setlkw",
	34: "access", opCreate: "create", opInterrupt: "interrupt", 37: "bmap", opDestroy: "destroy", opIoctl: "ioctl", opPoll: "poll",
	opNotifyReply: "notify_reply", opBatchForget: "batch_forget", 43: "fallocate", opReaddirplus: "readdirplus", 45: "rename2", 46: "lseek",
	47: "copy_file_range", opTmpfile: "tmpfile", 52: "statx",
}

// requestCounts counts the requests that were read, by opcode. Opcodes too large for the array are
// counted in its last element.
type requestCounts [opcodes]atomic.Uint64

func (c *requestCounts) add(opcode uint32) { c[min(opcode, opcodes-1)].Add(1) }

// RequestCounts returns the number of requests received per opcode. The key is the opcode's
// lowercase name, or "other" for unknown opcodes.
func (l *Loop) RequestCounts() iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		var other uint64
		for opcode := range l.requests {
			n := l.requests[opcode].Load()
			switch {
			case n == 0:
			case opcodeNames[opcode] == "":
				other += n
			case !yield(opcodeNames[opcode], n):
				return
			}
		}
		if other > 0 {
			yield("other", other)
		}
	}
}

// opcodeName returns an opcode's lowercase name, for use in error messages.
func opcodeName(opcode uint32) string {
	if name := opcodeNames[min(opcode, opcodes-1)]; name != "" {
		return name
	}
	return fmt.Sprintf("with opcode %d", opcode)
}
