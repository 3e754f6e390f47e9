package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/clientproc"
)

// findOwnMember is the workload of a member that also follows its directory. Its value is its
// token, so every reader can check that no member on any host is listed with the value of
// another lock. It must also find itself while it holds its lock.
func findOwnMember(p *process) (err error) {
	if p.fd == 0 { // the stream makes the daemon rely on other hosts' notices
		if p.fd, err = clientproc.Open(filepath.Join(p.lockDir, ".lock@events"), unix.O_RDONLY); err != nil {
			return os.NewSyscallError("open", err)
		}
	}

	var token string
	err = withFile(filepath.Join(p.lockDir, "replica-"+strconv.Itoa(p.steps%3)), unix.O_RDWR|unix.O_CREAT, func(fd int) error {
		if token, err = storeOwnToken(fd); err != nil {
			return err
		}
		sleepAbout(holdTime)
		members, err := readMembers(p.lockDir)
		if err != nil {
			return err
		}
		if _, err := ioc.TokenOf(fd); err != nil {
			return os.NewSyscallError("token", err) // the lock was lost, so it need not be listed
		}
		if members[token] != p.host {
			return fmt.Errorf("%sthe members are %v, without token %s on %s", wrongPrefix, members, token, p.host)
		}
		return nil
	})
	if err == nil {
		clientproc.Print(doneLine)
	}
	return err
}

// storeOwnToken commits the token of a descriptor's lock as its value.
func storeOwnToken(fd int) (token string, err error) {
	t, err := ioc.TokenOf(fd)
	if err != nil {
		return "", os.NewSyscallError("token", err)
	}
	if _, err := unix.Pwrite(fd, fmt.Appendf(nil, "%020d", t.Token), 0); err != nil {
		return "", os.NewSyscallError("write", err)
	}
	return strconv.FormatUint(t.Token, 10), os.NewSyscallError("fsync", unix.Fsync(fd))
}

// readMembers returns the hosts of a directory's members, by token.
func readMembers(dir string) (map[string]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, ".lock@nl,values"))
	if err != nil {
		return nil, err
	}
	members := make(map[string]string)
	for line := range strings.Lines(string(text)) {
		token := ioc.Field(line, "token")
		if token == "" {
			continue
		}
		if strings.TrimLeft(ioc.Field(line, "data"), "0") != token {
			return nil, fmt.Errorf("%sa member has the value of another lock: %s", wrongPrefix, line)
		}
		members[token] = ioc.Field(line, "host")
	}
	return members, nil
}
