package actor

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

func flock(p *interpreter, a []string) (string, error) {
	kind, try := strings.CutSuffix(a[1], ",nb")
	op := map[string]int{"sh": unix.LOCK_SH, "ex": unix.LOCK_EX, "un": unix.LOCK_UN}[kind]
	if try {
		op |= unix.LOCK_NB
	}
	return "", unix.Flock(p.fd(a[0]), op)
}

var lockTypes = map[string]int16{"r": unix.F_RDLCK, "w": unix.F_WRLCK, "u": unix.F_UNLCK}

// fcntl calls fcntl(2) with the lock command cmd. The slice a holds the call's arguments, FD TYPE
// START LENGTH. START is an offset, "end" or "end-N" (relative to the end of the file), or "cur"
// (the current offset).
func (p *interpreter) fcntl(cmd int, a []string) (unix.Flock_t, error) {
	lk := unix.Flock_t{Type: lockTypes[a[1]], Len: parseNumber(a[3])}
	switch rest, end := strings.CutPrefix(a[2], "end"); {
	case end:
		lk.Whence = io.SeekEnd
		if rest != "" {
			lk.Start = parseNumber(rest)
		}
	case a[2] == "cur":
		lk.Whence = io.SeekCurrent
	default:
		lk.Start = parseNumber(a[2])
	}
	err := unix.FcntlFlock(uintptr(p.fd(a[0])), cmd, &lk)
	return lk, err
}

func setlk(p *interpreter, a []string) (string, error) {
	_, err := p.fcntl(unix.F_SETLK, a)
	return "", err
}

func setlkw(p *interpreter, a []string) (string, error) {
	_, err := p.fcntl(unix.F_SETLKW, a)
	return "", err
}

func ofdSetlk(p *interpreter, a []string) (string, error) {
	_, err := p.fcntl(unix.F_OFD_SETLK, a)
	return "", err
}

func ofdSetlkw(p *interpreter, a []string) (string, error) {
	_, err := p.fcntl(unix.F_OFD_SETLKW, a)
	return "", err
}

func getlk(p *interpreter, a []string) (string, error)    { return p.testLock(unix.F_GETLK, a) }
func ofdGetlk(p *interpreter, a []string) (string, error) { return p.testLock(unix.F_OFD_GETLK, a) }

// testLock runs F_GETLK or F_OFD_GETLK for the byte range in the call's arguments. It returns a
// description of the conflicting lock, or "free" if there is none.
func (p *interpreter) testLock(cmd int, a []string) (string, error) {
	lk, err := p.fcntl(cmd, a)
	if err != nil {
		return "", err
	}
	switch lk.Type {
	case unix.F_UNLCK:
		return "free", nil
	case unix.F_RDLCK:
		return fmt.Sprintf("r %d %d pid=%d", lk.Start, lk.Len, lk.Pid), nil
	}
	return fmt.Sprintf("w %d %d pid=%d", lk.Start, lk.Len, lk.Pid), nil
}

func token(p *interpreter, a []string) (string, error) {
	t, err := ioc.TokenOf(p.fd(a[0]))
	return strconv.FormatUint(t.Token, 10), err
}

func request(p *interpreter, a []string) (string, error) {
	mode, ok := queue.ParseMode(a[1])
	if !ok {
		return "", fmt.Errorf("no mode %s", a[1])
	}
	_, err := ioc.Lock(p.fd(a[0]), ioc.Request{Mode: uint32(mode), TTL: time.Duration(parseNumber(a[2])) * time.Millisecond})
	return "", err
}

func convert(p *interpreter, a []string) (string, error) {
	mode, ok := queue.ParseMode(a[1])
	if !ok {
		return "", fmt.Errorf("no mode %s", a[1])
	}
	r, err := ioc.Convert(p.fd(a[0]), ioc.Request{Mode: uint32(mode), Flags: ioc.Async})
	return queue.Mode(r.Mode).String(), err
}

func setTTL(p *interpreter, a []string) (string, error) {
	held, err := ioc.TokenOf(p.fd(a[0]))
	if err != nil {
		return "", err
	}
	_, err = ioc.Convert(p.fd(a[0]), ioc.Request{Mode: held.Mode, TTL: time.Duration(parseNumber(a[1])) * time.Millisecond})
	return "", err
}

func cancel(p *interpreter, a []string) (string, error) {
	t, err := ioc.Cancel(p.fd(a[0]))
	return queue.Mode(t.Mode).String(), err
}

func notice(p *interpreter, a []string) (string, error) {
	n, err := ioc.TakeNotice(p.fd(a[0]))
	if err != nil {
		return "", err
	}
	result := n.Kind.String()
	for _, mode := range []uint32{n.Mode, n.Wanted} {
		if mode != 0 {
			result += " " + queue.Mode(mode).String()
		}
	}
	return result, nil
}
