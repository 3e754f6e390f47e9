package process

import (
	"bytes"
	"time"

	"golang.org/x/sys/unix"
)

// clockTick is the unit of the start time in /proc/PID/stat. USER_HZ is 100 on every Linux port.
const clockTick = time.Second / 100

// stat contains the fields of /proc/TID/stat that are used here.
type stat struct {
	state           byte
	ppid            uint32
	terminal        uint64 // the controlling one, or 0
	flags           uint64
	start           uint64 // clock ticks since boot
	pending         uint64 // bitmask of this thread's pending signals
	ignored, caught uint64 // signal bitmasks
	exitCode        uint64
}

// Field numbers in /proc/TID/stat; see proc_pid_stat(5). The first field after the name is 3.
const (
	fieldState    = 3
	fieldPPID     = 4
	fieldTerminal = 7
	fieldFlags    = 9
	fieldStart    = 22
	fieldPending  = 31
	fieldIgnored  = 33
	fieldCaught   = 34
	fieldExitCode = 52
)

func (st *stat) hasPendingKill() bool { return st.pending&(1<<(unix.SIGKILL-1)) != 0 }

// statSize is the size of a buffer that is large enough for /proc/TID/stat.
const statSize = 1024

// read fills st with the status of a thread, without allocating.
func (st *stat) read(tid uint32) error {
	var path pathBuffer
	return st.readPath(path.formatStat(tid))
}

func (st *stat) readPath(path *byte) error {
	var buf [statSize]byte
	n, err := readFile(path, buf[:])
	if err != nil {
		return err
	}
	return st.parse(buf[:n])
}

// parse parses the text of /proc/TID/stat. It starts after the last ')', because the thread name
// before it may contain any bytes.
func (st *stat) parse(text []byte) error {
	end := bytes.LastIndexByte(text, ')')
	if end < 0 {
		return unix.EINVAL
	}

	rest := text[end+1:]
	*st = stat{}
	field := fieldState
	for ; len(rest) > 1 && rest[1] != ' '; field++ {
		word := rest[1:] // after the blank
		rest = nil
		if i := bytes.IndexByte(word, ' '); i >= 0 {
			word, rest = word[:i], word[i:]
		}
		switch field {
		case fieldState:
			st.state = word[0]
		case fieldPPID:
			n, _ := parseNumber(word)
			st.ppid = uint32(n)
		case fieldTerminal:
			st.terminal, _ = parseNumber(word)
		case fieldFlags:
			st.flags, _ = parseNumber(word)
		case fieldStart:
			st.start, _ = parseNumber(word)
		case fieldPending:
			st.pending, _ = parseNumber(word)
		case fieldIgnored:
			st.ignored, _ = parseNumber(word)
		case fieldCaught:
			st.caught, _ = parseNumber(word)
		case fieldExitCode:
			st.exitCode, _ = parseNumber(word)
		}
	}

	if field <= fieldStart {
		return unix.EINVAL
	}
	return nil
}

// parseComm extracts the thread name from the text of /proc/TID/stat. The name may itself contain
// parentheses.
func parseComm(text []byte) []byte {
	begin, end := bytes.IndexByte(text, '('), bytes.LastIndexByte(text, ')')
	if begin < 0 || end < begin {
		return nil
	}
	return text[begin+1 : end]
}

// hasExited reports whether a process is a zombie or does not exist.
func hasExited(pid uint32) bool {
	var st stat
	return st.read(pid) != nil || st.state == 'Z'
}
