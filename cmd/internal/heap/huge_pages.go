package heap

import (
	"bytes"
	"os"
	"slices"
	"sync"
	"unsafe"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// The garbage collector follows pointers all over the heap. In a large heap made of small pages,
// almost every pointer causes a TLB miss. A daemon with a large heap therefore asks the kernel to
// move it into huge pages, unless the kernel does so automatically or has them disabled. That cuts
// the CPU time of a collection by 19% with 500,000 locked files, and by 25% with a million.
//
// We use MADV_COLLAPSE rather than MADV_HUGEPAGE. The latter could stall any goroutine in a page
// fault while the kernel compacts memory, including the one that renews the lease.

const (
	hugePageSize = 2 << 20
	// leastHeapForHugePages is the smallest heap that is worth copying into huge pages. It is
	// measured in bytes, and counts only memory that contains pointers.
	leastHeapForHugePages = 128 << 20
	hugePageSetting       = "/sys/kernel/mm/transparent_hugepage/enabled"
)

// keepHeapInHugePages moves a large heap into huge pages after each garbage collection.
func keepHeapInHugePages() {
	if !mustAskForHugePages() {
		return
	}
	var collapsing sync.Mutex
	afterEachCollection(func(_, withPointers uint64) {
		if withPointers >= leastHeapForHugePages && collapsing.TryLock() {
			go func() {
				defer collapsing.Unlock()
				collapseHeap()
			}()
		}
	})
}

// mustAskForHugePages reports whether transparent huge pages are in madvise mode, in which programs
// get them only on request.
func mustAskForHugePages() bool {
	setting, err := os.ReadFile(hugePageSetting)
	return err == nil && bytes.Contains(setting, []byte("[madvise]"))
}

// collapseHeap moves as much as possible of the process's anonymous memory into huge pages.
func collapseHeap() {
	self, err := procfs.Self()
	if err != nil {
		return
	}
	mappings, _ := self.ProcMaps() // on failure, keep the small pages
	for _, m := range mappings {
		isAnonymousData := m.Inode == 0 && m.Perms.Private && m.Perms.Write
		if isAnonymousData && !collapse(m.StartAddr, m.EndAddr) {
			return
		}
	}
}

// collapse moves the memory from start to end into huge pages. It skips any 2 MiB region that is
// not fully resident, so memory use does not grow. It returns false if the kernel has run out of
// huge pages.
func collapse(start, end uintptr) bool {
	pages := make([]byte, hugePageSize/os.Getpagesize())
	isAbsent := func(page byte) bool { return page&1 == 0 }
	for at := (start + hugePageSize - 1) &^ (hugePageSize - 1); at+hugePageSize <= end; at += hugePageSize {
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, at, hugePageSize, uintptr(unsafe.Pointer(&pages[0])))
		if errno != 0 || slices.ContainsFunc(pages, isAbsent) {
			continue
		}
		// Linux before 6.1 returns EINVAL, which is harmless.
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, at, hugePageSize, unix.MADV_COLLAPSE); errno == unix.ENOMEM {
			return false
		}
	}
	return true
}
