package process

import (
	"fmt"
	"os"
	"slices"
)

// Reading a descriptor takes some microseconds, and the processes of any user can have millions. So
// a holderSearch reads all descriptors of a process only within these limits. In other processes it
// looks at the numbers that the opener has, since an inherited descriptor keeps its number.
const (
	maxReadOfProcess = 1024
	maxReadOfSearch  = 1 << 15
	maxNumbers       = 16 // of one opener and file
)

// holderSearch finds the processes that have one of some descriptors.
type holderSearch struct {
	wanted    []openedFile
	readsLeft int
}

// openedFile is a file with the descriptors that one process has of it.
type openedFile struct {
	file   File
	opener uint32
	fds    []uint32
}

func newHolderSearch(descriptors []Descriptor) *holderSearch {
	s := &holderSearch{readsLeft: maxReadOfSearch}
	byOpener := make(map[uint32]map[File][]uint32)
	for _, d := range descriptors {
		opener := d.holderProcess()
		if byOpener[opener] == nil {
			byOpener[opener] = readDescriptors(opener)
		}
		s.wanted = append(s.wanted, openedFile{d.File, opener, byOpener[opener][d.File]})
	}
	return s
}

// isHolder reports whether a process has one of the descriptors.
func (s *holderSearch) isHolder(pid uint32) bool {
	if !s.mayReadAll(pid) {
		return slices.ContainsFunc(s.wanted, func(w openedFile) bool {
			return slices.ContainsFunc(w.fds[:min(len(w.fds), maxNumbers)], func(fd uint32) bool { return sameOpenFile(pid, fd, w.opener, fd) })
		})
	}
	files := readDescriptors(pid)
	return slices.ContainsFunc(s.wanted, func(w openedFile) bool {
		same, _ := matchAmong(pid, files[w.file], w.opener, w.fds)
		return len(same) > 0
	})
}

// mayReadAll counts the descriptors of a process, and reports whether they are within the limits.
func (s *holderSearch) mayReadAll(pid uint32) bool {
	if s.readsLeft <= 0 {
		return false
	}
	dir, err := os.Open(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(maxReadOfProcess + 1) // none if the process has ended
	s.readsLeft -= len(names)
	return len(names) <= maxReadOfProcess
}
