package recovery

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/clientproc"
)

// The kinds of change that a client makes. The client logs each change in two lines, where N is the
// change's number:
//
//	> KIND FILE N          before the call
//	< KIND FILE N TOKEN    after the call has returned
const (
	// valueChange sets a file's value to the file's name and the change's number N. The value is
	// committed by close(2) if N is odd, and by fsync(2) if N is even.
	valueChange = "value"
	countChange = "count" // the counter that all clients share is incremented to N
	posixChange = "posix" // FILE's value is "FILE N", written through the posix view
	fileCreated = "made"  // the file FILE.N exists
	fileRemoved = "gone"  // the file FILE.N does not exist
)

// changesProgram makes random changes through a `lock` mount and a `posix` mount until one fails.
// ID distinguishes this client's file names from those of other clients. The changes are numbered
// consecutively from FROM+1.
//
// Arguments: ID FROM LOCK-MOUNT POSIX-MOUNT
func changesProgram(args []string) int {
	id := args[0]
	n, err := strconv.Atoi(args[1])
	if err != nil {
		clientproc.PrintError(err)
		return 2
	}

	c := changer{lockMount: args[2], posixMount: args[3], created: map[string]int{}}
	rnd := rand.New(rand.NewPCG(uint64(n), uint64(len(id))))
	return clientproc.Run(func() error {
		n++
		name := id + strconv.Itoa(rnd.IntN(3))
		switch rnd.IntN(5) {
		case 0, 1:
			return c.setValue(name, n)
		case 2:
			return c.count()
		case 3:
			return c.setPosixValue("p"+name, n)
		default:
			return c.createFile("m"+name, n)
		}
	})
}

// A changer writes values, increments the shared counter, and creates and removes files on behalf
// of one client.
type changer struct {
	lockMount, posixMount string
	created               map[string]int // the newest N of each name
}

func printBegun(kind, file string, n int) { clientproc.Print("> %s %s %d", kind, file, n) }

func printDone(kind, file string, n int, token uint64) {
	clientproc.Print("< %s %s %d %d", kind, file, n, token)
}

// openLocked opens a file with an EX lock, and returns the descriptor and the fencing token.
func openLocked(path string) (fd int, token uint64, err error) {
	if fd, err = clientproc.Open(path, unix.O_RDWR|unix.O_CREAT); err != nil {
		return -1, 0, err
	}
	t, err := ioc.TokenOf(fd)
	if err != nil {
		return -1, 0, errors.Join(err, unix.Close(fd))
	}
	return fd, t.Token, nil
}

// commit writes a whole value and closes the file, which commits the value.
func commit(fd int, text string) error {
	if _, err := unix.Pwrite(fd, []byte(text), 0); err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	return unix.Close(fd)
}

func (c *changer) setValue(name string, n int) error {
	fd, token, err := openLocked(filepath.Join(c.lockMount, name))
	if err != nil {
		return err
	}

	printBegun(valueChange, name, n)
	text := fmt.Sprintf("%s %d\n", name, n)
	if n%2 != 0 {
		if err := commit(fd, text); err != nil {
			return err
		}
		printDone(valueChange, name, n, token)
		return nil
	}

	if _, err := unix.Pwrite(fd, []byte(text), 0); err != nil {
		return err
	}
	if err := unix.Fsync(fd); err != nil {
		return err
	}
	printDone(valueChange, name, n, token)
	return unix.Close(fd)
}

func (c *changer) count() error {
	const name = "count"
	fd, token, err := openLocked(filepath.Join(c.lockMount, name))
	if err != nil {
		return err
	}

	text := make([]byte, 100)
	length, err := unix.Pread(fd, text, 0)
	if err != nil {
		return err
	}
	n, _ := strconv.Atoi(strings.TrimSpace(string(text[:length]))) // a new file is empty: 0
	n++

	printBegun(countChange, name, n)
	if err := commit(fd, fmt.Sprintf("%d\n", n)); err != nil {
		return err
	}
	printDone(countChange, name, n, token)
	return nil
}

func (c *changer) setPosixValue(name string, n int) error {
	fd, err := clientproc.Open(filepath.Join(c.posixMount, name), unix.O_WRONLY|unix.O_CREAT)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	printBegun(posixChange, name, n)
	if _, err := unix.Pwrite(fd, fmt.Appendf(nil, "%s %d\n", name, n), 0); err != nil {
		return err
	}
	printDone(posixChange, name, n, 0)
	return nil
}

// createFile creates NAME.N and removes the previous file that it created for NAME.
func (c *changer) createFile(name string, n int) error {
	path := func(n int) string { return filepath.Join(c.lockMount, name+"."+strconv.Itoa(n)) }
	printBegun(fileCreated, name, n)
	if err := unix.Mknod(path(n), unix.S_IFREG|0o644, 0); err != nil {
		return err
	}
	printDone(fileCreated, name, n, 0)

	if old := c.created[name]; old > 0 {
		printBegun(fileRemoved, name, old)
		if err := unix.Unlink(path(old)); err != nil {
			return err
		}
		printDone(fileRemoved, name, old, 0)
	}
	c.created[name] = n
	return nil
}

// changeHistory collects the clients' output across all restarts of the daemon.
type changeHistory struct {
	acknowledged map[string]int // by "KIND FILE": the highest N
	begun        map[string]int // the same, including unacknowledged changes
	// exists records, by file name, whether each file should exist. It omits files whose last
	// change was not acknowledged.
	exists map[string]bool
	tokens map[string]uint64 // the highest token of each file
	counts map[int]bool      // every acknowledged N of countChange
	lastN  int
}

func newChangeHistory() *changeHistory {
	return &changeHistory{
		acknowledged: map[string]int{}, begun: map[string]int{}, exists: map[string]bool{}, tokens: map[string]uint64{}, counts: map[int]bool{},
	}
}

// record adds the complete output of one client to the history. It returns the errno that made the
// client exit.
func (h *changeHistory) record(t *testing.T, lines []string) string {
	t.Helper()
	for i, line := range lines {
		f := strings.Fields(line)
		if len(f) == 1 && i == len(lines)-1 {
			return f[0]
		}
		if len(f) < 4 {
			t.Fatalf("a client printed %q", line)
		}

		begun, kind, name, n := f[0] == ">", f[1], f[2], int(parseNumber(f[3]))
		key, file := kind+" "+name, name+"."+f[3]
		h.lastN = max(h.lastN, n)
		switch {
		case begun && (kind == fileCreated || kind == fileRemoved):
			delete(h.exists, file)
		case begun:
			h.begun[key] = max(h.begun[key], n)
		case kind == fileCreated:
			h.exists[file] = true
		case kind == fileRemoved:
			h.exists[file] = false
		default:
			h.acknowledged[key] = max(h.acknowledged[key], n)
			token := parseNumber(f[4])
			if kind == countChange {
				if h.counts[n] {
					t.Errorf("two clients counted %d", n)
				}
				h.counts[n] = true
			} else if token != 0 && token <= h.tokens[name] {
				t.Errorf("%s: token %d after %d", name, token, h.tokens[name])
			}
			h.tokens[name] = max(h.tokens[name], token)
		}
	}
	return "nothing"
}
