package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/quota"
)

// lockingCommands need permissions on the very path that their errors name.
var lockingCommands = []string{"run", "hold", "commit", "convert"}

// explainRefusal adds the cause to a command's error. The kernel passes on only the errno, so the
// cause has to be looked up afterward. If that fails, the generic message remains.
func explainRefusal(err error) error {
	e, is := errors.AsType[*exit.Error](err)
	if !is {
		return err
	}
	isDenied := errors.Is(err, syscall.EACCES) && slices.Contains(lockingCommands, e.Op) && e.Path != ""
	isExhausted := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.ENOLCK)
	needsStatus := isExhausted && e.What == ""
	if !isDenied && !needsStatus {
		return err
	}

	path := e.Path
	if fd, isDescriptor := strings.CutPrefix(path, "FD "); isDescriptor {
		path, _ = os.Readlink("/proc/self/fd/" + fd) // "" means the default mount
	}
	m, rel, locateErr := control.Locate(e.Op, path)
	if locateErr != nil {
		return err
	}
	if isDenied {
		if control.IsAlias(path) {
			path = m.PathInMount(rel)
		}
		return fmt.Errorf("%w; %s", err, control.DescribeAccess(path))
	}

	status, _ := m.Status(e.Op)
	if disk := describeFullDisk(status); disk != "" {
		e.Do = disk
	} else if errors.Is(err, syscall.ENOLCK) {
		explainNoLocks(e, status, path)
	}
	return err
}

// describeFullDisk names the host whose full disk stops this one, or returns "".
func describeFullDisk(status control.Fields) string {
	full := strings.Split(status.Get("disk-full"), ", ")
	switch host, leader := status.Get("host"), status.Get("leader"); {
	case host != "" && slices.Contains(full, host):
		return "the disk of this host, " + host + ", is full"
	case leader != "" && slices.Contains(full, leader):
		return "the disk of the leader, " + leader + ", is full"
	}
	return ""
}

// explainNoLocks makes e say which of the causes of ENOLCK applies.
func explainNoLocks(e *exit.Error, status control.Fields, path string) {
	if status.Get("draining-since") != "" {
		e.What = "no lock granted: this host is draining"
		e.Do = "try again on another host, or after its restart or lockfs drain --end"
	} else if status.Get("state") == "draining" {
		e.What = "no lock granted: the daemon is shutting down"
		e.Do = "try again when it has restarted, or on another host"
	} else if limit := describeReachedLimit(status, uint32(os.Geteuid())); limit != "" {
		e.What = "no lock granted: " + limit
		e.Do = "try again later, or raise that setting; lockfs ls shows what counts against it"
	} else if reason := control.FenceRefusal(path); reason != "" {
		e.What = "no lock granted: " + reason
		e.Do = "see lockfs help fencing"
	}
}

// lockLimits names the status fields for each limit that causes ENOLCK.
var lockLimits = []struct {
	noun    string
	setting string // follows "max-" and "max-user-"
	ofHost  string // empty if the status has no total
	ofUser  string
}{
	{"locks", "locks", "locks", "locks"},
	{"waiting requests", "waiters", "waiting", "waiters"},
	{"persistent locks", "locks", "", "persistent-locks"},
	{"byte ranges", "locks", "", "ranges"},
}

// describeReachedLimit names a limit that leaves a user no room, or returns "".
func describeReachedLimit(status control.Fields, uid uint32) string {
	if status.Get("max-locks") == "" {
		return ""
	}
	number := func(fields control.Fields, key string) uint64 {
		n, _ := strconv.ParseUint(fields.Get(key), 10, 64) // 0 if it is missing
		return n
	}
	usage := control.ParseLines(strings.ReplaceAll(status.Get(fmt.Sprint("user-", uid)), " ", "\n"))
	for _, l := range lockLimits {
		limit := quota.Limit{Total: number(status, "max-"+l.setting), PerUser: number(status, "max-user-"+l.setting)}
		used := quota.Use{Total: number(status, l.ofHost), ByUser: number(usage, l.ofUser)}
		switch err := limit.Check(uid, used, 1); {
		case errors.Is(err, quota.ErrUserLimit):
			return fmt.Sprintf("this user has too many %s (max-user-%s is %d)", l.noun, l.setting, limit.PerUser)
		case errors.Is(err, quota.ErrFull):
			return fmt.Sprintf("this host has too many %s (max-%s is %d)", l.noun, l.setting, limit.Total)
		case l.ofHost != "" && limit.LeavingRoom(used).Check(uid, used, 1) != nil:
			return fmt.Sprintf("this user has too many %s (the rest of max-%s, which is %d, is kept for other users)", l.noun, l.setting, limit.Total)
		}
	}
	return ""
}
