package process

import (
	"bufio"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// child is a running shell script that the test talks to through its stdin and stdout.
type child struct {
	t   *testing.T
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
}

// start runs a script in the given shell.
func start(t *testing.T, shell, script string, args ...string) *child {
	t.Helper()
	path, err := exec.LookPath(shell)
	if err != nil {
		t.Skipf("no %s here", shell)
	}
	c := &child{t: t, cmd: exec.Command(path, append([]string{"-c", script, shell}, args...)...)}
	c.in, err = c.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := c.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	c.out = bufio.NewReader(out)
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := c.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-c.cmd.Process.Pid, syscall.SIGKILL) // it may have exited already
		c.in.Close()
		_ = c.cmd.Wait() // it was killed
	})
	return c
}

// line reads the next line that the child prints.
func (c *child) line() string {
	c.t.Helper()
	text, err := c.out.ReadString('\n')
	if err != nil {
		c.t.Fatalf("child %v: %v", c.cmd.Args, err)
	}
	return strings.TrimSpace(text)
}

func (c *child) pid() uint32 { return uint32(c.cmd.Process.Pid) }

// send writes text to the child's input.
func (c *child) send(text string) {
	c.t.Helper()
	if _, err := io.WriteString(c.in, text); err != nil {
		c.t.Fatal(err)
	}
}

// number reads a line that contains a process ID.
func (c *child) number() uint32 {
	c.t.Helper()
	n, err := strconv.ParseUint(c.line(), 10, 32)
	if err != nil {
		c.t.Fatal(err)
	}
	return uint32(n)
}

// waitUntil polls until a condition is true. It is for conditions that a child process has no way
// to report, such as being blocked.
func waitUntil(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if ok() {
			return
		}
	}
	t.Fatalf("never happened: %s", what)
}

func wchan(tid uint32) string {
	text, _ := os.ReadFile("/proc/" + strconv.Itoa(int(tid)) + "/wchan")
	return string(text)
}

// newFile creates a file and returns its path and identity.
func newFile(t *testing.T) (string, File) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "lock")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		t.Fatal(err)
	}
	return path, File{Dev: st.Dev, Ino: st.Ino}
}

func TestTgid(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	self := uint32(os.Getpid())
	if got := Tgid(uint32(unix.Gettid())); got != self {
		t.Errorf("Tgid of this thread is %d, want %d", got, self)
	}
	tids, err := ReadNumbersAt(unix.AT_FDCWD, "/proc/self/task")
	if err != nil || len(tids) < 2 {
		t.Fatalf("threads of this process = %v, %v; want at least two", tids, err)
	}
	for _, tid := range tids {
		if got := Tgid(tid); got != self {
			t.Errorf("Tgid(%d) = %d, want %d", tid, got, self)
		}
	}
	if got := Tgid(0); got != 0 {
		t.Errorf("Tgid(0) = %d, want 0", got)
	}
	if got := Tgid(1 << 30); got != 0 {
		t.Errorf("Tgid of a missing thread = %d, want 0", got)
	}
}

func TestReadInfo(t *testing.T) {
	c := start(t, "sh", `echo ready; read x`, "one two", "three")
	c.line()
	info, err := ReadInfo(c.pid())
	if err != nil {
		t.Fatal(err)
	}
	if info.Tgid != c.pid() {
		t.Errorf("ReadInfo = %+v, want Tgid %d", info, c.pid())
	}
	if text := Cmdline(c.pid()); info.Comm != "sh" || !strings.HasSuffix(text, "sh one two three") || strings.ContainsRune(text, 0) {
		t.Errorf("ReadInfo = %+v and Cmdline = %q, want the name sh and its arguments joined by spaces", info, text)
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		t.Fatal(err)
	}
	if age := time.Duration(now.Nano()) - info.Started; age < -20*time.Millisecond || age > time.Minute {
		t.Errorf("the child started %v ago, want less than a minute", age)
	}
	if _, err := ReadInfo(0); err != ErrGone {
		t.Errorf("ReadInfo(0): %v, want ErrGone", err)
	}
	if _, err := ReadInfo(1 << 30); err != ErrGone {
		t.Errorf("ReadInfo of a missing thread: %v, want ErrGone", err)
	}
}

func TestProcessNamesMayContainAnyBytes(t *testing.T) {
	dir := t.TempDir()
	odd := filepath.Join(dir, ") R 1 (\n")
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Skip(err)
	}
	text, err := os.ReadFile(sh)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(odd, text, 0o700); err != nil {
		t.Fatal(err)
	}
	c := start(t, odd, `echo ready; read x`)
	c.line()
	var st stat
	if err := st.read(c.pid()); err != nil || st.ppid != uint32(os.Getpid()) || (st.state == 'R' && st.start == 0) {
		t.Errorf("stat = %+v, %v; want this process as the parent", st, err)
	}
	if info, err := ReadInfo(c.pid()); err != nil || info.Comm != ") R 1 (\n" {
		t.Errorf("Comm = %q, %v; want the program's file name", info.Comm, err)
	}
}

func TestGroups(t *testing.T) {
	want, err := os.Getgroups()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Groups(uint32(os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != len(want) {
		t.Errorf("groups %v, want %v", got, want)
	}
	if os.Geteuid() == 0 {
		c := exec.Command("/bin/sh", "-c", "echo ready; read x")
		c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534, Groups: []uint32{7, 4711, 70000}}}
		in, _ := c.StdinPipe()
		out, _ := c.StdoutPipe()
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { in.Close(); _ = c.Wait() }()
		if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		if got, err := Groups(uint32(c.Process.Pid)); err != nil || !slices.Equal(got, []uint32{7, 4711, 70000}) {
			t.Errorf("Groups = %v, %v; want [7 4711 70000]", got, err)
		}
	}
	if _, err := Groups(1 << 30); err != ErrGone {
		t.Errorf("Groups of a missing thread: %v, want ErrGone", err)
	}
}

// TestIsDyingOfSignal checks that IsDyingOfSignal tells death by a signal from a normal exit. It
// inspects zombies, which look the same in /proc as processes that are still dying.
func TestIsDyingOfSignal(t *testing.T) {
	tests := []struct {
		name, script string
		signal       syscall.Signal
		want         bool
	}{
		{name: "exit 0", script: "exit 0"},
		{name: "exit 9", script: "exit 9"},
		{name: "exit 137", script: "exit 137"},
		{name: "kill -9", signal: syscall.SIGKILL, want: true},
		{name: "kill -15", signal: syscall.SIGTERM, want: true},
		{name: "segmentation fault", signal: syscall.SIGSEGV, want: true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			script := test.script
			if script == "" {
				script = "ulimit -c 0; echo ready; read x"
			}
			c := start(t, "sh", script)
			if test.signal != 0 {
				c.line()
				if IsDyingOfSignal(c.pid()) {
					t.Error("IsDyingOfSignal is true for a living process")
				}
				if err := syscall.Kill(int(c.pid()), test.signal); err != nil {
					t.Fatal(err)
				}
			}
			waitUntil(t, "ended", func() bool { return hasExited(c.pid()) })
			if got := IsDyingOfSignal(c.pid()); got != test.want {
				t.Errorf("IsDyingOfSignal = %v, want %v", got, test.want)
			}
		})
	}
	if IsDyingOfSignal(uint32(os.Getpid())) || IsDyingOfSignal(0) || IsDyingOfSignal(1<<30) {
		t.Error("IsDyingOfSignal is true for this process or a missing one")
	}
}

func TestIsDyingOfSignalAllocatesNothing(t *testing.T) {
	pid := uint32(os.Getpid())
	if n := testing.AllocsPerRun(100, func() { IsDyingOfSignal(pid) }); n != 0 {
		t.Errorf("IsDyingOfSignal made %v allocations, want 0", n)
	}
}

func TestOwner(t *testing.T) {
	path, file := newFile(t)
	// The parent has descriptor 9. Its first child inherits it, the second closes it, and the third
	// opens the file again.
	parent := start(t, "bash", `
		exec 9<>"$1"
		( echo $BASHPID; read x ) <&0 & 
		( exec 9>&-; echo $BASHPID; exec sleep 1000 ) &
		( exec 9>&-; exec 9<>"$1"; echo $BASHPID; exec sleep 1000 ) &
		echo ready; wait`, path)

	pids := map[string]bool{}
	var named []uint32
	for len(named) < 3 || !pids["ready"] {
		text := parent.line()
		pids[text] = true
		if n, err := strconv.Atoi(text); err == nil {
			named = append(named, uint32(n))
		}
	}

	count := func(pid uint32) int { return len(descriptorsOf(pid, file)) }
	var heir, closed, anew uint32
	for _, pid := range named {
		switch {
		case count(pid) == 0:
			closed = pid
		case ownerOf(pid, File{}).Has(Descriptor{Opener: parent.pid(), File: file}):
			heir = pid
		default:
			anew = pid
		}
	}
	if heir == 0 || closed == 0 || anew == 0 {
		t.Fatalf("children: heir %d closed %d anew %d", heir, closed, anew)
	}

	d := Descriptor{Opener: parent.pid(), File: file}
	other := File{Dev: file.Dev, Ino: file.Ino + 1}
	tests := []struct {
		name      string
		requester uint32
		d         Descriptor
		want      bool
	}{
		{"itself", parent.pid(), d, true},
		{"itself, another file", parent.pid(), Descriptor{Opener: parent.pid(), File: other}, true},
		{"child that inherited it", heir, d, true},
		{"child that closed it", closed, d, false},
		{"child that opened the file anew", anew, d, false},
		{"parent of one that opened it", parent.pid(), Descriptor{Opener: anew, File: file}, false},
		{"heir, another file", heir, Descriptor{Opener: parent.pid(), File: other}, false},
		{"stranger", uint32(os.Getpid()), d, false},
		{"nobody asks", 1 << 30, d, false},
		{"opener gone", heir, Descriptor{Opener: 1 << 30, File: file}, false},
		{"opener gone, its heir", heir, Descriptor{Opener: 1 << 30, FallbackThread: parent.pid(), File: file}, true},
		{"opener gone, itself its heir", parent.pid(), Descriptor{Opener: 1 << 30, FallbackThread: parent.pid(), File: file}, true},
		{"opener gone, another's heir", anew, Descriptor{Opener: 1 << 30, FallbackThread: parent.pid(), File: file}, false},
		{"heir, opened before it was born", heir, Descriptor{Opener: parent.pid(), File: file, Opened: startTime(t, parent.pid())}, true},
		{"opened after it was born", heir, Descriptor{Opener: parent.pid(), File: file, Opened: startTime(t, heir) + time.Minute}, false},
		{"itself, opened after it was born", heir, Descriptor{Opener: heir, File: file, Opened: startTime(t, heir) + time.Minute}, true},
		{"foreign namespace", 0, d, false},
		{"foreign opener", heir, Descriptor{File: file}, false},
	}
	for _, test := range tests {
		if got := ownerOf(test.requester, File{}).Has(test.d); got != test.want {
			t.Errorf("%s: Has = %v, want %v", test.name, got, test.want)
		}
	}
}

// startTime returns when a process started, as a time since boot.
func startTime(t *testing.T, pid uint32) time.Duration {
	info, err := ReadInfo(pid)
	if err != nil {
		t.Fatal(err)
	}
	return info.Started
}

// TestOwnerIgnoresRequestFile checks that the descriptor on which a process makes its request is
// not treated as possibly inherited. Only a second descriptor for the same file could carry another
// holder's lock.
func TestOwnerIgnoresRequestFile(t *testing.T) {
	path, file := newFile(t)
	parent := start(t, "bash", `exec 9<>"$1"; ( exec 8<>"$1"; echo $BASHPID; exec sleep 1000 ) & wait`, path)
	child := parent.number() // it has the inherited descriptor 9, and 8
	has := func(o *Owner) bool { return maps.Collect(o.Files())[file] > 0 }
	if !has(ownerOf(parent.pid(), File{})) || has(ownerOf(parent.pid(), file)) {
		t.Error("one descriptor: it must count unless the request is made on it")
	}
	owner := ownerOf(child, file)
	if !has(owner) || !owner.Has(Descriptor{Opener: parent.pid(), File: file}) {
		t.Error("two descriptors: one is inherited and must count")
	}
	if has(owner) {
		t.Error("the inherited descriptor is matched and the request is made on the other: none must be left")
	}
}

// TestOwnerThreads checks that all threads of a process count as the same owner.
func TestOwnerThreads(t *testing.T) {
	_, file := newFile(t)
	tids, err := ReadNumbersAt(unix.AT_FDCWD, "/proc/self/task")
	if err != nil || len(tids) < 2 {
		t.Fatalf("threads of this process = %v, %v; want at least two", tids, err)
	}
	for _, a := range tids {
		for _, b := range tids {
			if !ownerOf(a, File{}).Has(Descriptor{Opener: b, File: file}) {
				t.Errorf("thread %d does not own a file opened by thread %d of the same process", a, b)
			}
		}
	}
}

// knownThreads is a fake implementation of the Waits interface. A nil function is treated as
// returning false.
type knownThreads struct{ waits, alone func(tid uint32) bool }

func canRelease(d []Descriptor, k knownThreads) bool {
	isStuck, _ := new(StuckChecker).IsStuck(StuckQuery{Descriptors: d, Waits: k})
	return !isStuck
}

func (k knownThreads) WaitOf(tid uint32) Wait         { return Wait{IsStuck: k.waits != nil && k.waits(tid)} }
func (k knownThreads) IsSoleReleaser(tid uint32) bool { return k.alone != nil && k.alone(tid) }

// TestCanRelease checks whether StuckChecker finds a process that can release a lock, for various
// arrangements of processes. To simulate waiting for the daemon, a process blocks on a FIFO that
// has no writer.
func TestCanRelease(t *testing.T) {
	const crowd = `ulimit -n 4096; for _ in {1..1100}; do exec {n}</dev/null; done; `
	tests := []struct {
		name  string
		shell string
		// script gets the path of the lock file as $1, and the path of a FIFO as $2. Each process
		// that simulates waiting for the daemon prints its PID and then blocks on the FIFO.
		script string
		asks   int // number of lines with IDs
		want   bool
	}{
		{"alone", "sh", `exec 9<>"$1"; echo $$; read x <"$2"`, 1, false},
		{"shell waits for its child", "bash", `exec 9<>"$1"; (echo $BASHPID; read x <"$2"); true`, 1, false},
		{"two levels", "bash", `exec 9<>"$1"; (echo a >&2; (echo $BASHPID; read x <"$2"); true); true`, 1, false},
		{"heir in the background runs", "bash", `exec 9<>"$1"; sleep 1000 & (echo $BASHPID; read x <"$2"); true`, 1, true},
		{"stranger's child without it runs beside", "bash", `exec 9<>"$1"; sleep 1000 9>&- & wait_for=$!; (echo $BASHPID; read x <"$2"); true`, 1, true},
		{"two children both wait", "bash", `exec 9<>"$1"; (echo $BASHPID; read x <"$2") & (echo $BASHPID; read x <"$2"); wait`, 2, false},
		{"shell reads its child", "bash", `exec 9<>"$1" 8>&1; v=$(echo $BASHPID >&8; read x <"$2")`, 1, false},
		{"pipeline", "bash", `exec 9<>"$1"; (echo $BASHPID; read x <"$2") | cat; true`, 1, false},
		{"the pipe has another writer", "bash", `exec 9<>"$1" 8>&1; v=$(sleep 1000 9<&- & echo $BASHPID >&8; read x <"$2")`, 1, true},
		{
			"the other writer has many descriptors", "bash",
			`exec 9<>"$1" 8>&1; v=$(` + crowd + `sleep 1000 9<&- & for ((; n > 9; n--)); do exec {n}<&-; done; echo $BASHPID >&8; read x <"$2")`, 1, true,
		},
		{"a bystander has many descriptors", "bash", `(` + crowd + `sleep 1000 &); exec 9<>"$1" 8>&1; v=$(echo $BASHPID >&8; read x <"$2")`, 1, false},
		{"alarm", "bash", `exec 9<>"$1"; trap exit ALRM; echo $$; read x <"$2"`, 1, true},
		{"gives way on a signal", "bash", `exec 9<>"$1"; trap 'exec 9<&-' USR1; (echo $BASHPID; read x <"$2") & wait`, 1, true},
		{"cleans up at its exit", "bash", `exec 9<>"$1"; trap : EXIT; (echo $BASHPID; read x <"$2"); true`, 1, false},
		{"has left the lock to a child", "bash", `exec 9<>"$1"; sleep 1000 & exec 9<"$1"; echo $$; read x <"$2"`, 1, true},
		{"vfork", "python3", `
import os, subprocess, sys, ctypes
f = os.open(sys.argv[2], os.O_RDWR); os.set_inheritable(f, True)
libc = ctypes.CDLL(None, use_errno=True)
class Action(ctypes.Structure): pass
acts = ctypes.create_string_buffer(512)
libc.posix_spawn_file_actions_init(acts)
libc.posix_spawn_file_actions_addopen(acts, 7, sys.argv[3].encode(), os.O_RDONLY, 0)
print(0, flush=True)
argv = (ctypes.c_char_p * 2)(b"true", None)
pid = ctypes.c_int()
libc.posix_spawnp(ctypes.byref(pid), b"true", acts, None, argv, None)
`, 1, false},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			path, file := newFile(t)
			fifo := path + ".fifo"
			if err := unix.Mkfifo(fifo, 0o600); err != nil {
				t.Fatal(err)
			}
			c := start(t, test.shell, test.script, path, fifo)

			wait := map[uint32]bool{}
			var requester uint32
			for range test.asks {
				requester = c.number()
				if requester == 0 { // the child cannot print its own ID
					waitUntil(t, "vfork child", func() bool { return len(childrenOf(c.pid())) == 1 })
					requester = childrenOf(c.pid())[0]
				}
				wait[requester] = true
			}

			for pid := range wait {
				waitUntil(t, "waits for the fifo", func() bool { return wchan(pid) == "wait_for_partner" || wchan(pid) == "fifo_open" })
			}
			for pid := requester; pid != c.pid(); {
				var st stat
				if err := st.read(pid); err != nil {
					t.Fatal(err)
				}
				pid = st.ppid
				waitUntil(t, "its parent waits", func() bool {
					w := wchan(pid)
					return w == "do_wait" || w == "kernel_clone" || strings.HasSuffix(w, "pipe_read")
				})
			}

			d := []Descriptor{{Opener: c.pid(), File: file}}
			waiting := func(tid uint32) bool { return wait[tid] }
			if !test.want { // other processes may not have gone to sleep yet
				waitUntil(t, "the lock is stuck", func() bool { return !canRelease(d, knownThreads{waits: waiting}) })
			} else if !canRelease(d, knownThreads{waits: waiting}) {
				t.Error("the lock counts as stuck")
			}
		})
	}
}

func TestScanSkipsProcessesWithManyDescriptorsButFindsHeirs(t *testing.T) {
	const crowd = `for _ in $(seq 3000); do exec {n}</dev/null; done`
	for prepare, want := range map[string]bool{`exec 8<&9 9<&-`: true, crowd: true, crowd + `; exec 9<&-`: false} {
		path, file := newFile(t)
		c := start(t, "bash", `ulimit -n 4096; exec 9<>"$1"; (`+prepare+`; echo $BASHPID; exec sleep 1000); true`, path)
		child := c.number()
		scan := scanDescriptors()
		heirs, _ := scan.heirsOf(Descriptor{Opener: c.pid(), File: file})
		if got := slices.Contains(heirs, child); got != want || slices.Contains(scan.unread, child) != strings.HasPrefix(prepare, crowd) {
			t.Errorf("after %s: a holder: %v, want %v; not read: %v", prepare, got, want, scan.unread)
		}
	}
}

// TestCanReleaseCountsAllThreads checks that a lock counts as releasable while any thread of its
// process can make progress. It inspects the test process itself, whose other threads are waiting
// neither for the daemon nor for a child.
func TestCanReleaseCountsAllThreads(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_, file := newFile(t)
	self := uint32(unix.Gettid())
	d := []Descriptor{{Opener: self}}
	all := func(uint32) bool { return true }
	this := func(tid uint32) bool { return tid == self }
	for _, c := range []struct {
		name string
		knownThreads
		want bool
	}{
		{"none waits", knownThreads{}, true},
		{"all wait", knownThreads{waits: all}, false},
		{"this one waits", knownThreads{waits: this}, true},
		{"this one waits, and acts alone", knownThreads{waits: this, alone: this}, false},
		{"this one acts alone, and does not wait", knownThreads{alone: this}, true},
		{"this one waits, and another acts alone too", knownThreads{waits: this, alone: all}, true},
	} {
		if got := canRelease(d, c.knownThreads); got != c.want {
			t.Errorf("%s: CanRelease = %v, want %v", c.name, got, c.want)
		}
	}
	gone := []Descriptor{{Opener: 1 << 30, File: file}}
	if !canRelease(gone, knownThreads{waits: all}) {
		t.Error("an opener that has ended counts as stuck")
	}
}

func TestAncestors(t *testing.T) {
	c := start(t, "bash", `(echo $BASHPID; (echo $BASHPID; read x; true); true); true`)
	outer, inner := c.number(), c.number()
	if got := Ancestors(inner); len(got) < 3 || !slices.Equal(got[:3], []uint32{outer, c.pid(), uint32(os.Getpid())}) {
		t.Errorf("Ancestors = %v, want it to start with %d, %d, %d", got, outer, c.pid(), os.Getpid())
	}
}

func TestWaitsForOFD(t *testing.T) {
	for kind, cmd := range map[string]string{"POSIX": "fcntl.F_SETLKW", "OFD": "38"} {
		path, _ := newFile(t)
		c := start(t, "python3", `
import fcntl, os, struct, sys
lk = struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 1, 0)
held = os.open(sys.argv[2], os.O_RDWR)
fcntl.fcntl(held, 37, lk)
print(os.getpid(), flush=True)
waiting = os.open(sys.argv[2], os.O_RDWR)
fcntl.fcntl(waiting, `+cmd+`, lk)
`, path)
		pid := c.number()
		waitUntil(t, kind+" waits", func() bool {
			nr, _, _ := readSystemCall(pid)
			return nr == unix.SYS_FCNTL
		})
		if got := WaitsForOFD(pid); got != (kind == "OFD") {
			t.Errorf("WaitsForOFD for a %s lock = %v, want %v", kind, got, kind == "OFD")
		}
	}
	if WaitsForOFD(0) || WaitsForOFD(uint32(os.Getpid())) {
		t.Error("WaitsForOFD is true for a thread that is not waiting")
	}
}

func FuzzStat(f *testing.F) {
	f.Add([]byte("1 (sh) S 1 2 3"))
	f.Add([]byte("1 (a) b) R 77 0 0 0 0 1024 0 0 0 0 0 0 0 0 0 0 0 0 99 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 9\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		var st stat
		_ = st.parse(text) // any error will do, but no panic
		appendNumbers(nil, text)
		FindField(text, "Groups:")
	})
}

func BenchmarkKilled(b *testing.B) {
	pid := uint32(os.Getpid())
	b.ReportAllocs()
	for b.Loop() {
		IsDyingOfSignal(pid)
	}
}

func BenchmarkKilledOther(b *testing.B) {
	c := exec.Command("sleep", "1000")
	if err := c.Start(); err != nil {
		b.Fatal(err)
	}
	defer func() { _, _ = c.Process.Kill(), c.Wait() }()
	pid := uint32(c.Process.Pid)
	b.ReportAllocs()
	for b.Loop() {
		IsDyingOfSignal(pid)
	}
}

func BenchmarkTgid(b *testing.B) {
	pid := uint32(os.Getpid())
	for b.Loop() {
		Tgid(pid)
	}
}

func BenchmarkReadInfo(b *testing.B) {
	pid := uint32(os.Getpid())
	for b.Loop() {
		if _, err := ReadInfo(pid); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkOwnerStranger(b *testing.B) {
	c := exec.Command("sleep", "1000")
	if err := c.Start(); err != nil {
		b.Fatal(err)
	}
	defer func() { _, _ = c.Process.Kill(), c.Wait() }()
	pid, self := uint32(c.Process.Pid), uint32(os.Getpid())
	for b.Loop() {
		ownerOf(pid, File{}).Has(Descriptor{Opener: self, File: File{1, 2}})
	}
}

// ownerOf returns an Owner with an empty cache.
func ownerOf(thread uint32, requestFile File) *Owner {
	return new(InheritanceCache).Owner(thread, requestFile)
}
