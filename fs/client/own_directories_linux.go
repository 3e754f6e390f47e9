package client

// This file refuses a key that would wait forever for its own task's lock on a directory.
//
// A daemon outside of the host's PID namespace sees every process as 0. It cannot go by the task's
// number alone, because other processes use the same numbers. So only we know that the key is nested.

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
)

var errUnseenProcess = errors.New("cannot lock a key under its directory's lock, because the daemon cannot see this process; " +
	"run the daemon in the host's PID namespace")

// addDirectory records that m has locked a directory through the given file, until m leaves its task.
func (r *taskRegistry) addDirectory(m *taskMember, file string, l heldKey) {
	if m == nil {
		return
	}
	directory := ownDirectory{
		member:   m,
		mode:     l.Mode,
		isUnseen: sync.OnceValue(func() bool { return areAllHoldersUnseen(file) }),
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m.task.directories = append(m.task.directories, directory)
}

// checkNesting returns an error if m's request would wait for a directory that its task holds.
func (r *taskRegistry) checkNesting(ctx context.Context, m *taskMember, o LockOptions) error {
	if m == nil || o.Try {
		return nil
	}
	r.mu.Lock()
	directories := slices.Clone(m.task.directories)
	r.mu.Unlock()

	for _, d := range directories {
		conflicts := strings.HasPrefix(m.path, d.member.path+"/") && d.mode().excludes(o.mode().intent())
		if !conflicts {
			continue
		}
		isUnseen, err := callUnlessFrozen(ctx, 0, func() (bool, error) { return d.isUnseen(), nil }, ignore)
		if err != nil {
			return err
		}
		if isUnseen {
			return errUnseenProcess
		}
	}
	return nil
}

func areAllHoldersUnseen(file string) bool {
	text, err := readFile(file + statusSuffix)
	if err != nil {
		return false // the request itself deals with an outage
	}
	held := parseStatus(string(text)).held
	return len(held) > 0 && !slices.ContainsFunc(held, func(l listedLock) bool { return l.PID != 0 })
}
