package fence

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/process"
)

type grantRecord = fencetable.Record[fencetable.Grant]

// A defaultGuard is the daemon's end of the default fence. It owns the fence table, and keeps a guard
// process running for it.
type defaultGuard struct {
	config Config
	log    *slog.Logger
	file   *tableFile
	table  *fencetable.Table

	finished chan struct{} // closed when a guard has exited after dismiss

	searching sync.Mutex // any user can ask for a search, so only one runs at a time

	mu          sync.Mutex
	link        int // the socket to the guard process, or -1
	pid         int // of the guard process, or 0
	waiting     map[*grantRecord]chan struct{}
	isDismissed bool
}

var _ lockd.DefaultGuard = (*Client)(nil)

// EnableDefaultFence creates the fence table, given the session TTL. It must be called before the
// client is passed to a lock manager.
func (c *Client) EnableDefaultFence(sessionTTL time.Duration) error {
	if c.unsupportedErr == errOtherProc {
		return fmt.Errorf("%w, or pass --default-fence=false", errOtherProc)
	}
	file, shared, err := createTable(c.config.DataDir)
	if err != nil {
		return err
	}
	g := &defaultGuard{
		config: c.config, log: c.config.Logger, file: file, table: shared,
		finished: make(chan struct{}), link: -1, waiting: map[*grantRecord]chan struct{}{},
	}
	g.table.SessionTTL.Store(int64(sessionTTL))
	c.defaultGuard = g
	return nil
}

// FenceTable implements lockd.DefaultGuard.
func (c *Client) FenceTable() *fencetable.Table {
	if c.defaultGuard == nil {
		return nil
	}
	return c.defaultGuard.table
}

// AwaitIdle implements lockd.DefaultGuard.
func (c *Client) AwaitIdle(grant *grantRecord) <-chan struct{} {
	g := c.defaultGuard
	g.mu.Lock()
	defer g.mu.Unlock()
	idle := make(chan struct{})
	if !grant.IsBusy() {
		close(idle)
		return idle
	}
	if earlier := g.waiting[grant]; earlier != nil { // it has timed out, and the record was reused
		close(earlier)
	}
	g.waiting[grant] = idle
	// If this fails, the guard has a wakeup pending, or its replacement looks anyway.
	_ = unix.Sendto(g.link, []byte{0}, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, nil)
	return idle
}

// start starts the guard process, and replaces it whenever it is killed or stopped. The guard exits
// by itself after dismiss, or after this process.
func (g *defaultGuard) start(host string) {
	g.file.retireOthers()
	g.file.publish(host)
	process, err := g.startProcess(host)
	go func() {
		for {
			began := time.Now()
			if err == nil {
				err = g.supervise(process)
			}
			if err == nil {
				close(g.finished)
				return
			}
			g.log.Error("the guard of the default fence has failed, and is being replaced", "err", err)
			time.Sleep(reconnectPause - time.Since(began))
			process, err = g.startProcess(host)
		}
	}()
}

// dismiss tells the guard that this daemon has ended, and waits up to the limit for it to exit.
func (g *defaultGuard) dismiss(limit time.Duration) {
	g.mu.Lock()
	g.isDismissed = true
	err := unix.Shutdown(g.link, unix.SHUT_WR)
	g.mu.Unlock()
	if err != nil { // no guard is running
		return
	}
	select {
	case <-g.finished:
	case <-time.After(limit):
	}
}

func (g *defaultGuard) startProcess(host string) (*os.Process, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	theirs := os.NewFile(uintptr(pair[1]), "link")
	defer theirs.Close()

	// Wakeups must go to the new socket before the guard first reads the fence table.
	g.mu.Lock()
	defer g.mu.Unlock()
	process, err := guard.StartDefault(guard.DefaultOptions{
		DataDir: g.config.DataDir, LogFormat: g.config.LogFormat, Host: host, Table: g.file.File, TablePath: g.file.path, Link: theirs,
	})
	if err != nil {
		unix.Close(pair[0])
		return nil, err
	}
	g.link = pair[0]
	g.pid = process.Pid
	return process, nil
}

// supervise handles the guard's wakeups until the guard has exited. It returns an error unless
// the guard was dismissed and has finished its work.
func (g *defaultGuard) supervise(process *os.Process) error {
	go func() {
		var info unix.Siginfo
		var err error = unix.EINTR
		for err == unix.EINTR {
			err = unix.Waitid(unix.P_PID, process.Pid, &info, unix.WEXITED|unix.WSTOPPED|unix.WNOWAIT, nil)
		}
		_ = process.Kill() // it may have exited
	}()

	for buf := make([]byte, 4096); ; {
		n, err := unix.Read(g.link, buf)
		g.closeIdle()
		if n <= 0 && err != unix.EINTR {
			break
		}
	}
	g.mu.Lock()
	unix.Close(g.link)
	g.link = -1
	g.pid = 0
	isDismissed := g.isDismissed
	g.mu.Unlock()

	state, err := process.Wait()
	if err != nil {
		return err
	}
	if isDismissed && state.Success() {
		return nil
	}
	return fmt.Errorf("process %d: %v", process.Pid, state)
}

// closeIdle ends the waits for the grants that the guard has finished with.
func (g *defaultGuard) closeIdle() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for grant, idle := range g.waiting {
		if !grant.IsBusy() {
			close(idle)
			delete(g.waiting, grant)
		}
	}
}

// DefaultStatus describes the default fence of a host.
type DefaultStatus struct {
	IsOn     bool
	GuardPID int
	// Unreachable counts the holders that would keep running after a loss, because the daemon cannot
	// see them or may not signal them.
	Unreachable int
}

// DefaultStatus returns the status of this host's default fence. It reads the whole fence table.
func (c *Client) DefaultStatus() (s DefaultStatus) {
	g := c.defaultGuard
	if g == nil {
		return s
	}
	unreachable := map[fencetable.FileID]fencetable.Flags{}
	for file := range fencetable.All[fencetable.File](g.table) {
		if file.Data.Listeners.IsEmpty() && process.CheckReach(file.Data.Opener) != nil {
			unreachable[file.Data.ID] = file.Flags
		}
	}
	for grant := range fencetable.All[fencetable.Grant](g.table) {
		if file, isUnreachable := unreachable[grant.Data.File]; isUnreachable && !file.Spares(grant.Flags) {
			s.Unreachable++
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	s.IsOn = true
	s.GuardPID = g.pid
	return s
}
