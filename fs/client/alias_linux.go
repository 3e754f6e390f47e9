package client

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// statusSuffix turns a file's name into that of its status. It needs version 0.10.
const statusSuffix = "@nl,status"

// shortWait is a timeout with which a key waits through only the short pauses that a request for its
// directory causes. An alias names it in place of any shorter one, because new aliases are slow.
const shortWait = 2749 * time.Millisecond

func hasShortDeadline(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) < shortWait
}

// A keyAlias is a name whose open creates a key's file and requests its lock, in one call.
type keyAlias struct {
	file    string
	options LockOptions
	task    uint32

	isImpatient bool // its deadline is within shortWait
}

// open tries the options of each version, newest first, because a daemon rejects an option that it
// does not know with EINVAL. The answer is not kept, since a reload can change the version.
func (a keyAlias) open() (int, error) {
	bare := a.bareName()
	fd, err := lockfile.OpenExisting(bare+a.optionsOf010(), 0)
	switch {
	case !errors.Is(err, unix.EINVAL):
		return fd, err
	case a.isDirectory():
		return -1, oldDaemonError("LockDirectory")
	case a.options.InvalidateOnError:
		return -1, oldDaemonError("InvalidateOnError")
	}

	if wantsNotice(0, a.options.TTL) {
		const optionsOf09 = ",replace,grace=1000ns"
		if fd, err := lockfile.OpenExisting(bare+optionsOf09, 0); !errors.Is(err, unix.EINVAL) {
			return fd, err
		}
	}
	return lockfile.OpenExisting(bare, 0)
}

func (a keyAlias) isDirectory() bool { return filepath.Base(a.file) == directoryName }

// bareName returns the alias with the options that version 0.7 knows.
func (a keyAlias) bareName() string {
	name := a.file + "@" + strings.ToLower(a.options.mode().String())
	if a.options.Try {
		name += ",wait=0"
	} else {
		name += ",async"
	}
	if a.options.TTL > 0 {
		name += fmt.Sprintf(",ttl=%dns", min(a.options.TTL, ioc.MaxTime))
	}
	if !a.isDirectory() {
		name += ",create"
	}
	if !a.options.DetectDeadlocks {
		name += ",nodlckwt"
	}
	return name
}

func (a keyAlias) optionsOf010() (options string) {
	if wantsNotice(0, a.options.TTL) {
		options += ",notice"
	}
	if a.options.InvalidateOnError {
		options += ",ivclose"
	}
	if a.isImpatient && !a.options.Try {
		options += fmt.Sprintf(",wait=%dms", shortWait.Milliseconds())
	}
	if a.task != 0 {
		options += fmt.Sprint(",task=", a.task)
	}
	return options
}

// flagsOf returns the flags that make an ioctl act like the alias with the same options.
func flagsOf(o LockOptions) (flags ioc.Flags) {
	if o.Try {
		flags |= ioc.NoQueue
	}
	if !o.DetectDeadlocks {
		flags |= ioc.NoDlckWt
	}
	if o.InvalidateOnError {
		flags |= ioc.IvClose
	}
	return flags
}
