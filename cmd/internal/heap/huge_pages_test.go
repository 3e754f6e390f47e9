package heap

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// TestCollapseTakesNoMemory checks that a region with a non-resident page stays in small pages. It
// also checks that a fully resident region is moved into a huge page, if the kernel has any to
// spare.
func TestCollapseTakesNoMemory(t *testing.T) {
	const whole, withHole, probe = 0, 1, 2
	mapped, err := unix.Mmap(-1, 0, 5*hugePageSize, unix.PROT_NONE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(mapped) }() // a failure would not affect the test
	address := func(b []byte) uintptr { return uintptr(unsafe.Pointer(&b[0])) }
	memory := mapped[hugePageSize-address(mapped)%hugePageSize:][:3*hugePageSize]
	part := func(i int) []byte { return memory[i*hugePageSize:][:hugePageSize] }
	if err := unix.Mprotect(memory, unix.PROT_READ|unix.PROT_WRITE); err != nil {
		t.Fatal(err)
	}
	copy(memory, bytes.Repeat([]byte{1}, len(memory)))
	if err := unix.Madvise(part(withHole)[:os.Getpagesize()], unix.MADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	resident, _ := usageOfMapping(t, address(memory))

	hasHugePages := collapse(address(part(whole)), address(part(probe)))
	after, huge := usageOfMapping(t, address(memory))
	if mustAskForHugePages() && after != resident { // in other modes, the kernel may fill the hole itself
		t.Errorf("%d bytes were resident, and then %d", resident, after)
	}
	if hasHugePages && unix.Madvise(part(probe), unix.MADV_COLLAPSE) == nil && huge < hugePageSize {
		t.Errorf("%d bytes are in huge pages, want %d", huge, hugePageSize)
	}
}

// usageOfMapping returns how many bytes of a mapping are resident, and how many are in huge pages.
func usageOfMapping(t *testing.T, start uintptr) (resident, huge int) {
	text, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(fmt.Sprintf(`(?ms)^%x-.*?^Rss: +(\d+).*?^AnonHugePages: +(\d+)`, start)).FindSubmatch(text)
	if found == nil {
		t.Fatalf("no mapping starts at %#x", start)
	}
	resident, _ = strconv.Atoi(string(found[1])) // the pattern matches only digits
	huge, _ = strconv.Atoi(string(found[2]))
	return resident << 10, huge << 10
}
