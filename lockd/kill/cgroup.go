package kill

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// readCgroup returns the processes of a cgroup and of those below it. It does without package
// path/filepath, which is initialized late and would delay the start of each `lockfs run`.
func readCgroup(dir string) []int {
	pids := parseNumbers(strings.Fields(readFile(unix.AT_FDCWD, dir+"/cgroup.procs")))
	entries, _ := os.ReadDir(dir) // a cgroup that is missing has no processes
	for _, entry := range entries {
		if entry.IsDir() {
			pids = append(pids, readCgroup(dir+"/"+entry.Name())...)
		}
	}
	return pids
}

// killInCgroup kills processes that the caller may not signal, if the caller's cgroup is delegated
// to its user. It moves them to a new cgroup below, and kills that (Linux 5.14). Errors leave the
// processes alive, and Survivors tells of them.
//
// The cgroup is made this late because a program looks for its limits in its own cgroup.
func killInCgroup(pids []int) {
	if len(pids) == 0 || ownPID() != os.Getpid() {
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
	_ = unix.Rmdir(dir) // with a process that hangs in its exit it stays, and ends with its parent
}

// awaitEmptyCgroup waits until a killed cgroup can be removed, at most for stopTime.
func awaitEmptyCgroup(dir string) {
	fd, err := unix.Open(dir+"/cgroup.events", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	text := make([]byte, 256)
	if n, _ := unix.Read(fd, text); strings.Contains(string(text[:max(n, 0)]), "populated 1") {
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}}, int(stopTime.Milliseconds()))
	}
}

// ownCgroup returns the directory of this process's cgroup of version 2, or "".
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
