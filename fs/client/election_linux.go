package client

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// Campaign waits until this process is the leader of an election, and returns its lock. The leader
// is the holder of EX on path. Campaign stores value, such as the leader's address, and Observe
// returns that value on all hosts. Candidates lead in the order in which they came. The leadership
// ends when Unlock is called, when the lock is lost, or when the process ends. Unlock also empties
// the value.
func Campaign(ctx context.Context, path string, value []byte) (*HeldLock, error) {
	l, err := Lock(ctx, path, EX)
	if err != nil {
		return nil, err
	}
	if err := l.SetValue(value); err != nil {
		l.Unlock()
		return nil, err
	}
	l.isLeader = true
	return l, nil
}

// Observe yields the value of the leader of an election, and then the value of each later leader.
// It yields nil whenever there is no leader.
//
//	for leader, err := range client.Observe(ctx, "/locks/leader") {
//		if err != nil {
//			return err // also when ctx ends
//		}
//		connect(string(leader))
//	}
//
// The directory of the file must exist. An observer learns of a change only after it has happened.
// So only the leader's token can protect other systems from a former leader.
//
// A leader that ends without Unlock leaves its value behind. So Observe first tries to lock the
// file in CR, which fails as long as there is a leader. If the caller may not lock the file,
// Observe takes the stored value for that of a living leader.
func Observe(ctx context.Context, path string) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		o := observer{path: path, yield: yield}
		for {
			if err := o.follow(ctx); errors.Is(err, errIterationStopped) {
				return
			} else if err != nil {
				yield(nil, err)
				return
			}
		}
	}
}

// errIterationStopped says that the caller of Observe wants no more values.
var errIterationStopped = errors.New("the loop has ended")

// An observer follows the leader of an election. A value that it reads may be newer than the event
// that made it read. Events that are older than that value may then still arrive. They say nothing
// about the leader that wrote the value.
type observer struct {
	path       string
	yield      func([]byte, error) bool
	hasYielded bool
	leader     leader
	// told is the generation of the newest value that an event has reported. Before the first event
	// it is the generation that the file had when the watch began.
	reportedGeneration uint64
}

// follow yields the leaders of the file that has the path. It returns nil when another file may
// have that path.
func (o *observer) follow(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	before, err := readLeader(o.path)
	if err != nil {
		return err
	} else if before.isMissing {
		return o.awaitFile(ctx)
	}
	o.reportedGeneration = before.generation
	events := Watch(ctx, o.path)
	now, err := readLeader(o.path)
	if err != nil || now.isMissing {
		return err
	}
	if now.value != nil && hasNoLeader(o.path) {
		now.value = nil
	}
	if err := o.setLeader(now); err != nil {
		return err
	}
	for event, err := range events {
		switch {
		case errors.Is(err, unix.ENOENT), event.Kind == "removed", event.Kind == "renamed", event.Kind == "overflow":
			return nil
		case err == nil:
			err = o.handle(event)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitFile yields nil, since a missing file has no leader. It returns when the file exists or a
// directory has been removed or renamed.
func (o *observer) awaitFile(ctx context.Context) error {
	dir := filepath.Dir(o.path)
	if err := lockfile.CheckMounted(dir); err != nil {
		return pathError("observe", dir, err, requestErrors)
	}
	events := Watch(ctx, dir)
	isStillMissing := func() bool { return unix.Access(o.path, unix.F_OK) != nil && unix.Access(dir, unix.F_OK) == nil }
	if !isStillMissing() {
		return nil
	}
	if err := o.setLeader(leader{}); err != nil {
		return err
	}
	for event, err := range events {
		if err != nil || event.Field("dir") != "" && event.Kind != "created" || !isStillMissing() {
			return err
		}
	}
	return nil
}

// handle follows an event of the file.
func (o *observer) handle(event Event) (err error) {
	now := o.leader
	switch event.Kind {
	case "value", "invalid":
		generation, _ := strconv.ParseUint(event.Field("generation"), 10, 64)
		o.reportedGeneration = max(o.reportedGeneration, generation)
		if event.Kind == "value" && generation <= now.generation || generation < now.generation {
			return nil
		}
		if now, err = readLeader(o.path); err != nil {
			return err
		}
	case "released", "lost": // the leader may have exited without Unlock
		if event.Field("mode") == EX.String() && o.reportedGeneration >= now.generation {
			now.value = nil
		}
	}
	return o.setLeader(now)
}

// setLeader yields a leader, unless it is the one that was yielded last.
func (o *observer) setLeader(now leader) error {
	before := o.leader
	isSame := o.hasYielded && bytes.Equal(before.value, now.value) && (now.value == nil || before.generation == now.generation)
	o.leader, o.hasYielded = now, true
	if !isSame && !o.yield(now.value, nil) {
		return errIterationStopped
	}
	return nil
}

// hasNoLeader reports whether no process has EX on a file. It returns false if it cannot find out.
func hasNoLeader(path string) bool {
	fd, err := lockfile.OpenExisting(path, unix.O_NONBLOCK)
	if err != nil {
		return false
	}
	defer release(fd)
	_, err = sendRequest(fd, ioc.Request{Mode: uint32(CR), Flags: ioc.NoQueue})
	return err == nil
}

// A leader is what the value of an election's file says.
type leader struct {
	value      []byte // nil: the last leader has emptied it, or was killed, which makes it invalid
	generation uint64
	isMissing  bool // there is no file
}

func readLeader(path string) (leader, error) {
	fd, err := lockfile.OpenExisting(path, unix.O_NONBLOCK)
	if errors.Is(err, unix.ENOENT) {
		return leader{isMissing: true}, nil
	} else if err != nil {
		return leader{}, err
	}
	defer unix.Close(fd)
	v, err := retryInterrupted(func() (ioc.Value, error) { return ioc.GetValue(fd) })
	if err != nil {
		return leader{}, pathError("observe", path, err, requestErrors)
	}
	if !v.Valid || len(v.Data) == 0 {
		v.Data = nil
	}
	return leader{value: v.Data, generation: v.Generation}, nil
}
