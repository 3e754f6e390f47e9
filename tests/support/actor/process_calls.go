package actor

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

func number(p *interpreter, a []string) (string, error) { return strconv.Itoa(p.fd(a[0])), nil }

// inherit stands in for fork(2), which a Go program cannot call. Both processes then share one open
// file description, with its offset and its lock.
func inherit(p *interpreter, a []string) (string, error) {
	process, err := unix.PidfdOpen(int(parseNumber(a[1])), 0)
	if err != nil {
		return "", err
	}
	defer unix.Close(process)
	fd, err := unix.PidfdGetfd(process, int(parseNumber(a[2])), 0)
	if err == nil {
		p.fds[a[0]] = fd
	}
	return "", err
}

func exit(*interpreter, []string) (string, error) {
	os.Exit(0)
	return "", nil
}
