package actor

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Program is the main function of an actor process. It reads calls from standard input and writes
// their results to standard output. It accesses files through raw system calls, because package os
// would register them with the runtime's poller.
func Program(args []string) int {
	runtime.LockOSThread()
	p := &interpreter{dir: args[0], fds: map[string]int{}}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if len(words) == 0 {
			continue
		}
		fmt.Println(p.run(words))
	}
	return 0
}

// interpreter executes an actor's calls and tracks its open descriptors.
type interpreter struct {
	dir string         // base directory for relative paths
	fds map[string]int // keyed by the name that the test chose
}

// systemCall implements one of the calls that a test can ask an actor to make. Its run function
// returns an empty string if the call succeeds and has no value to report.
type systemCall struct {
	argCount int
	run      func(p *interpreter, a []string) (string, error)
}

// systemCalls lists the calls that a test can make. The comments give their arguments, where FD is
// the name of a descriptor.
var systemCalls = map[string]systemCall{
	// Descriptors and contents: file_calls.go
	"open":      {3, open},      // FD FLAGS PATH: flags in lower case, separated by commas
	"reopen":    {3, reopen},    // NEW-FD FLAGS FD: through /proc/self/fd
	"dup":       {2, dup},       // FD NEW-FD
	"close":     {1, closeFD},   // FD
	"read":      {2, read},      // FD BYTES
	"pread":     {3, pread},     // FD OFFSET BYTES
	"write":     {2, write},     // FD TEXT
	"pwrite":    {3, pwrite},    // FD OFFSET TEXT
	"fill":      {4, fill},      // FD OFFSET CHARACTER BYTES: pwrite of one character, repeated
	"seek":      {3, seek},      // FD OFFSET set|cur|end|data|hole
	"fsync":     {1, fsync},     // FD
	"ftruncate": {2, ftruncate}, // FD SIZE
	"truncate":  {2, truncate},  // PATH SIZE
	"size":      {1, size},      // PATH
	"fsize":     {1, fsize},     // FD
	"mmap":      {2, mapFile},   // FD BYTES: returns the first bytes, read through a mapping
	"sendfile":  {1, sendfile},  // FD: returns the contents, copied with sendfile(2)
	"set":       {2, setValue},  // FD TEXT: replaces the value with an ioctl

	// Processes: process_calls.go
	"number":  {1, number},  // FD: returns its number
	"inherit": {3, inherit}, // NEW-FD PID NUMBER: shares another actor's descriptor, as fork(2) does
	"exit":    {0, exit},    // exits with its descriptors open; the result is "gone"

	// Names and attributes: file_calls.go
	"unlink":    {1, unlink},    // PATH
	"rename":    {2, rename},    // PATH NEW-PATH
	"mkdir":     {1, mkdir},     // PATH
	"rmdir":     {1, rmdir},     // PATH
	"mknod":     {1, mknod},     // PATH: creates an empty file without opening it
	"link":      {2, link},      // PATH NEW-PATH
	"chmod":     {2, chmod},     // MODE PATH
	"fchmod":    {2, fchmod},    // FD MODE
	"fstat":     {1, fstat},     // FD: mode, links and size
	"list":      {1, list},      // PATH: the names in a directory, sorted
	"xattr":     {2, xattr},     // PATH NAME
	"fgetxattr": {2, fgetxattr}, // FD NAME
	"fsetxattr": {3, fsetxattr}, // FD NAME VALUE
	"statfs":    {1, statfs},    // PATH

	// Locks: lock_calls.go
	"flock":   {2, flock},     // FD sh|ex|un[,nb]
	"lock":    {4, setlk},     // FD r|w|u START LENGTH: F_SETLK
	"lockw":   {4, setlkw},    // the same arguments: F_SETLKW
	"test":    {4, getlk},     // the same arguments: F_GETLK
	"olock":   {4, ofdSetlk},  // the same arguments: F_OFD_SETLK
	"olockw":  {4, ofdSetlkw}, // the same arguments: F_OFD_SETLKW
	"otest":   {4, ofdGetlk},  // the same arguments: F_OFD_GETLK
	"request": {3, request},   // FD MODE MILLISECONDS: requests a lock with a TTL
	"convert": {2, convert},   // FD MODE: asynchronous; returns the mode held meanwhile
	"ttl":     {2, setTTL},    // FD MILLISECONDS: gives the descriptor's lock a TTL
	"cancel":  {1, cancel},    // FD: cancels a conversion; returns the mode still held
	"notice":  {1, notice},    // FD: takes the oldest notice and returns its kind and modes
	"token":   {1, token},     // FD

	// Waiting for events: poll_calls.go
	"poll":   {3, poll},     // FD EVENTS MILLISECONDS: events like in,pri,out
	"select": {3, selectFD}, // the same arguments; in is readable, pri exceptional, out writable
	// EPOLL-FD FD EVENTS: adds FD to an epoll set, creating the set if necessary
	"watch": {3, watch},
	"epoll": {2, epoll}, // EPOLL-FD MILLISECONDS
}

// run makes a call and returns its result: the returned value, "ok" or the name of an errno.
func (p *interpreter) run(words []string) string {
	c, ok := systemCalls[words[0]]
	if !ok || len(words)-1 != c.argCount {
		return "no such call: " + strings.Join(words, " ")
	}
	got, err := c.run(p, words[1:])
	var errno unix.Errno
	switch {
	case errors.As(err, &errno):
		return unix.ErrnoName(errno)
	case err != nil:
		return err.Error()
	case got == "":
		return "ok"
	}
	return got
}

func (p *interpreter) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(p.dir, name)
}

// fd returns the named descriptor. For an unknown name it returns -1, which makes the call fail
// with EBADF.
func (p *interpreter) fd(name string) int {
	if fd, ok := p.fds[name]; ok {
		return fd
	}
	return -1
}

// parseNumber parses a numeric argument. An invalid number is a bug in the test, so the actor
// exits.
func parseNumber(s string) int64 {
	n, err := strconv.ParseInt(s, 0, 64)
	if err != nil {
		fmt.Fprintln(os.Stderr, "actor:", err)
		os.Exit(2)
	}
	return n
}
