// Package waiting tests that all methods of taking a lock behave consistently when they have to
// wait. It covers a busy lock, a loss of quorum, a reload and a daemon restart.
package waiting

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"go": goProgram})
}

// goProgram takes a lock with the Go client, and uses the same exit codes as `lockfs run`. It locks
// a plain file ("lock"), a semaphore slot ("slot"), or a name in a client.Locks directory ("key").
//
// The "key" form imitates a server, which opens its directory at startup and requests locks later.
// Between those two steps, it runs the shell script in $GATE, which lets the test delay the
// request.
//
// Arguments: [-n] [-w DURATION] lock|slot|key PATH
func goProgram(args []string) int {
	flags := flag.NewFlagSet("go", flag.ExitOnError)
	isTry, limit := flags.Bool("n", false, ""), flags.Duration("w", time.Hour, "")
	_ = flags.Parse(args) // it exits on an error
	err := lockWithGo(flags.Arg(0), flags.Arg(1), *isTry, *limit)
	fmt.Println(err)
	switch {
	case err == nil:
		return granted
	case errors.Is(err, client.ErrBusy), errors.Is(err, context.DeadlineExceeded):
		return refused
	case errors.Is(err, client.ErrDisconnected), errors.Is(err, client.ErrNotMounted):
		return unavailable
	case errors.Is(err, syscall.ENOLCK) && flags.Arg(0) != "key": // the daemon is stopping
		return unavailable
	case errors.Is(err, syscall.ENOENT) && flags.Arg(0) != "key": // the directory disappeared with the mount
		return unavailable
	}
	return 70
}

func lockWithGo(kind, path string, isTry bool, limit time.Duration) error {
	if kind == "key" {
		locks, err := client.OpenLocks(filepath.Dir(path), client.LocksOptions{KeepValues: true})
		if err = errors.Join(err, exec.Command("sh", "-c", os.Getenv("GATE")).Run()); err == nil {
			_, err = locks.Lock(context.Background(), filepath.Base(path), client.LockOptions{Try: isTry, Timeout: limit})
		}
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var flags ioc.Flags
	if isTry {
		flags = ioc.NoQueue
	}
	if kind == "slot" {
		_, err := client.LockSlot(ctx, path, 1, flags)
		return err
	}
	_, err := client.Lock(ctx, path, client.EX, flags)
	return err
}
