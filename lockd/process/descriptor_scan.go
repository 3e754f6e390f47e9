package process

import (
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// Limits on a scan of all processes' descriptors. Reading one descriptor takes a few microseconds,
// and any user's processes can have millions. A scan therefore skips any process whose descriptors
// would exceed these limits.
//
// A skipped process gets a cheaper check for inherited locks. An inherited descriptor normally
// keeps its number, so only the numbers that the lock's opener uses are checked.
const (
	maxReadOfProcess = 1024
	maxReadOfScan    = 1 << 15
	maxNumbers       = 16 // descriptor numbers checked per opener and file
)

// A descriptorScan is a snapshot of the open descriptors of all processes on the machine.
type descriptorScan struct {
	startedAt time.Time
	byFile    map[File]map[uint32][]uint32 // descriptor numbers, by file and then by PID
	unread    []uint32                     // processes that were skipped because of the limits
	extraRead int                          // how many descriptors readMore has counted
	ancestors map[uint32][]uint32          // cached results of Ancestors, by PID
}

func scanDescriptors() *descriptorScan {
	s := &descriptorScan{startedAt: time.Now(), byFile: map[File]map[uint32][]uint32{}, ancestors: map[uint32][]uint32{}}
	readsLeft := maxReadOfScan
	for _, pid := range slices.Backward(List()) { // heirs are usually among the newest
		if readsLeft > 0 {
			n := countScanned(pid, maxReadOfProcess)
			if readsLeft -= n; n <= maxReadOfProcess {
				s.add(pid)
				continue
			}
		}
		s.unread = append(s.unread, pid)
	}
	return s
}

// readMore extends the scan to some of the processes that it has skipped, and reports whether it
// added any. It is the last attempt to find a process that could release a lock. All calls together
// read at most maxReadOfScan extra descriptors.
func (s *descriptorScan) readMore() bool {
	before := len(s.unread)
	for len(s.unread) > 0 && s.extraRead <= maxReadOfScan {
		s.extraRead += countScanned(s.unread[0], maxReadOfScan-s.extraRead)
		if s.extraRead <= maxReadOfScan {
			s.add(s.unread[0])
			s.unread = s.unread[1:]
		}
	}
	return len(s.unread) < before
}

// countScanned returns the number of descriptors that a process has, but stops counting at limit+1.
func countScanned(pid uint32, limit int) int {
	dir, err := os.Open(processPath(pid, "/fd"))
	if err != nil {
		return 0
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(limit + 1) // none if the process has exited
	return len(names)
}

func (s *descriptorScan) add(pid uint32) {
	for file, fds := range readDescriptors(pid) {
		if s.byFile[file] == nil {
			s.byFile[file] = map[uint32][]uint32{}
		}
		s.byFile[file][pid] = fds
	}
}

// heirsOf returns the processes that may share the open file d. isKnown is false if d's opener does
// not have the file open anymore.
//
// The result includes every descendant of the opener that has the same inode open, even if its
// descriptor matches none of the opener's. The opener may have closed and reopened the file since
// the descendant inherited it.
func (s *descriptorScan) heirsOf(d Descriptor) (heirs []uint32, isKnown bool) {
	opener := d.holderProcess()
	if i := slices.Index(s.unread, opener); i >= 0 {
		s.unread = slices.Delete(s.unread, i, i+1)
		s.add(opener)
	}

	theirs := s.byFile[d.File][opener]
	for pid, fds := range s.byFile[d.File] {
		if s.ancestors[pid] == nil {
			s.ancestors[pid] = Ancestors(pid)
		}
		if same, _ := matchAmong(pid, fds, opener, theirs); len(same) > 0 || slices.Contains(s.ancestors[pid], opener) {
			heirs = append(heirs, pid)
		}
	}

	for _, pid := range s.unread {
		if slices.ContainsFunc(theirs[:min(len(theirs), maxNumbers)], func(fd uint32) bool { return sameOpenFile(pid, fd, opener, fd) }) {
			heirs = append(heirs, pid)
		}
	}
	return heirs, len(theirs) > 0
}

// pipeEnds returns the processes that have the given pipe open: its writers if forWriting is true,
// and otherwise its readers.
func (s *descriptorScan) pipeEnds(pipe File, forWriting bool) (pids []uint32) {
	for pid, fds := range s.byFile[pipe] {
		if slices.ContainsFunc(fds, func(fd uint32) bool {
			var link unix.Stat_t // the link's permission bits reflect the access mode
			if unix.Lstat(processPath(pid, "/fd/"+strconv.FormatUint(uint64(fd), 10)), &link) != nil {
				return false
			}
			isWriter := link.Mode&unix.S_IWUSR != 0
			return isWriter == forWriting
		}) {
			pids = append(pids, pid)
		}
	}
	return pids
}
