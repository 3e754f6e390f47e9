package kill

import (
	"cmp"
	"errors"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/process"
)

// readCgroup returns the processes that have a thread in a cgroup or in any cgroup below it. The
// cgroup is given by its directory. Child processes that are in other cgroups are not included. A
// missing cgroup counts as empty. After an error, the list may be incomplete.
func readCgroup(dir string) (pids []int, err error) {
	text, err := process.ReadFileAt(unix.AT_FDCWD, dir+"/cgroup.procs")
	isThreaded := errors.Is(err, unix.EOPNOTSUPP)
	if isThreaded {
		text, err = process.ReadFileAt(unix.AT_FDCWD, dir+"/cgroup.threads")
	}

	numbers := process.ParseNumbers(text)
	if pids = toPIDs(numbers); len(pids) < len(numbers) {
		err = errors.New("it has processes outside this PID namespace")
	}
	for i := 0; isThreaded && i < len(pids); i++ {
		pids[i] = cmp.Or(readFields(unix.AT_FDCWD, "/proc/"+strconv.Itoa(pids[i])+"/status").number("Tgid"), pids[i])
	}

	entries, listErr := os.ReadDir(dir)
	err = cmp.Or(err, listErr)
	if errors.Is(err, process.ErrGone) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENODEV) {
		return pids, nil
	}
	for _, entry := range entries {
		if entry.IsDir() {
			below, belowErr := readCgroup(dir + "/" + entry.Name())
			pids, err = append(pids, below...), cmp.Or(err, belowErr)
		}
	}
	return pids, err
}

// killInCgroup kills processes that the caller has no permission to signal. It moves them into a
// new child cgroup and writes to that cgroup's cgroup.kill file. This requires Linux 5.14, and the
// caller's cgroup must be delegated to the caller's user. Errors are ignored: the processes stay
// alive and Tree.Survivors reports them.
//
// We deliberately do not start processes in a child cgroup. Programs look up resource limits in
// their own cgroup, so they would not see the limits of the caller's cgroup.
func killInCgroup(pids []int) {
	if len(pids) == 0 || !isOwnProc() {
		return
	}
	own := ownCgroup()
	if own == "" || unix.Access(own+"/cgroup.kill", unix.F_OK) != nil {
		return
	}

	dir, err := os.MkdirTemp(own, "lockfs-kill-")
	if err != nil {
		return
	}
	for _, pid := range pids {
		_ = os.WriteFile(dir+"/cgroup.procs", []byte(strconv.Itoa(pid)), 0)
	}
	_ = os.WriteFile(dir+"/cgroup.kill", []byte("1"), 0)
	awaitEmptyCgroup(dir)
	_ = unix.Rmdir(dir) // fails if a process hangs while exiting; then it goes with its parent
}

// awaitEmptyCgroup waits up to stopTimeout for a killed cgroup to become empty, so that it can be
// removed.
func awaitEmptyCgroup(dir string) {
	fd, err := unix.Open(dir+"/cgroup.events", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	text := make([]byte, 256)
	if n, _ := unix.Read(fd, text); strings.Contains(string(text[:max(n, 0)]), "populated 1") {
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}}, int(stopTimeout.Milliseconds()))
	}
}

// ownCgroup returns the directory of this process's cgroup v2, or "" if it has none.
func ownCgroup() string {
	path, found := strings.CutPrefix(readFields(unix.AT_FDCWD, "/proc/self/cgroup").text("0"), ":")
	for _, mount := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		var st unix.Statfs_t
		if found && unix.Statfs(mount, &st) == nil && st.Type == unix.CGROUP2_SUPER_MAGIC {
			return mount + path
		}
	}
	return ""
}
