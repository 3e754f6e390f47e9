package mount

import (
	"fmt"
	"os"
	"runtime/debug"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/harness"
)

func init() {
	programs["read-mapping"] = readMappingProgram
	programs["change-mapping"] = changeMappingProgram
}

// TestSharedMapping changes a value through a shared mapping. Older kernels refuse such a mapping,
// and the value stays.
func TestSharedMapping(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	for _, view := range []string{"$M", "$P"} {
		s.MustRun("echo a value > " + view + "/m")
		want := "A value"
		if harness.HasSharedMappings() {
			s.MustRun("$C change-mapping " + view + "/m")
		} else if out := s.MustExit(1, "$C change-mapping "+view+"/m"); out == "error: no such device\n" {
			want = "a value"
		}
		s.MustRun("test \"$(cat " + view + "/m)\" = '" + want + "'")
	}
}

// TestMappingIsGoneAfterLease maps a value and disconnects the host. When the lease ends, the pages
// of the mapping are gone.
func TestMappingIsGoneAfterLease(t *testing.T) {
	t.Parallel()
	d := harness.StartShort(t, 4*time.Second, "lock")
	s := d.Shell(t)
	s.MustRun("echo value > $M/a")
	p := s.Start("$C read-mapping $M/a $T/mapped")
	d.Shell(t).WaitUntil("test -e $T/mapped")
	p.MustWait(probeTime)
	d.DisconnectLog()
	if r := p.Wait(); r.Out != "gone\n" {
		t.Errorf("a mapping after the lease: %d %s", r.Code, r.Out)
	}
}

// readMappingProgram PATH MARK maps a value, creates the file MARK, and reads the mapping until the
// pages are gone, which gives SIGBUS.
func readMappingProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDONLY)
	exitOnError(err)
	m, err := unix.Mmap(fd, 0, 1, unix.PROT_READ, harness.MmapReadFlag())
	exitOnError(err)
	debug.SetPanicOnFault(true)
	isReadable := func() (readable bool) {
		defer func() { _ = recover() }() // from SIGBUS
		return m[0] == 'v'
	}
	if !isReadable() {
		fmt.Println("never readable")
		return 1
	}
	exitOnError(os.WriteFile(args[1], nil, 0o666))
	for end := time.Now().Add(45 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if !isReadable() {
			fmt.Println("gone")
			return 0
		}
	}
	fmt.Println("still readable")
	return 1
}

// changeMappingProgram PATH changes the first byte of a value through a shared mapping.
func changeMappingProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR)
	exitOnError(err)
	m, err := unix.Mmap(fd, 0, 4, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	exitOnError(err)
	if m[0] != 'a' {
		fmt.Fprintf(os.Stderr, "the mapping shows %q\n", m[:1])
		return 1
	}
	m[0] = 'A'
	exitOnError(unix.Munmap(m))
	exitOnError(unix.Close(fd))
	return 0
}
