package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/reexec"
	"github.com/lockfs/lockfs/lockd/state"
)

// takeOver starts this daemon during a reload, by taking over the old daemon's mounts.
//
// The reload becomes irreversible when the old daemon sends a takeover.Decision. Before that point,
// takeOver checks everything that could keep this process from serving. Until then it changes
// nothing, and can be canceled through ctx.
func (d *daemon) takeOver(ctx context.Context) error {
	d.isReloaded = true
	if len(d.o.Mounts) > 0 {
		reexec.Prepare() // the guards start while requests are paused
	}
	log := new(pendingLog)
	next, since, err := d.obtainMounts(ctx, log)
	if err != nil {
		return err
	}
	return d.reopenLog(next, log, since)
}

// obtainMounts runs the handover protocol until this process is serving the mounts. It returns the
// state from which the cluster.Node must start, and the CLOCK_BOOTTIME time at which requests were
// paused.
func (d *daemon) obtainMounts(ctx context.Context, log *pendingLog) (_ *cluster.Handover, since time.Duration, err error) {
	serves := false
	defer func() {
		if !serves {
			d.dropPrepared()
		}
	}()

	c, err := socket.Dial(d.o.DataDir)
	if err != nil {
		return nil, 0, d.noDaemonError(err)
	}
	defer c.Close()
	keepOpen := context.AfterFunc(ctx, func() { c.Close() })
	defer keepOpen()

	answer, s, err := d.requestHandover(ctx, c)
	if err != nil {
		return nil, 0, err
	}

	var h takeover.Handover
	if err := h.Receive(c); err != nil {
		return nil, 0, reloadFailedError("the running daemon aborted the reload: "+err.Error(), "see its log")
	}
	if h.Failed != "" {
		return nil, 0, reloadFailedError("the running daemon could not pause its mounts: "+h.Failed, "try again")
	}
	if s, err = h.ApplyEntries(s); err == nil {
		err = d.importHandover(c, answer, &h, s.View(), log)
	}
	if err != nil {
		return nil, 0, d.reportFailure(c, err)
	}
	// Once the report is sent, the old daemon may commit, so ctx must not close the connection
	// before the Decision arrives.
	if !keepOpen() {
		return nil, 0, ctx.Err()
	}
	if err := c.Send(takeover.Report{}); err != nil {
		return nil, 0, reloadFailedError("the running daemon aborted the reload: "+err.Error(), "see its log")
	}
	var now takeover.Decision
	if err := c.Receive(&now); err != nil || !now.Serve {
		return nil, 0, reloadFailedError(stillRunningText+": it took too long, or it failed", "see its log and try again")
	}

	serves = true
	d.listenSocket() // clients queue here until the log is open
	d.handoverSource.SetPreviousInstances(slices.DeleteFunc(h.Former, func(instance string) bool { return instance == d.o.Instance }))
	d.fence.Start(answer.Name, d.findSessionTTL(s.View(), answer.Name))
	d.serveImportedMounts()
	since = time.Duration(h.PausedSince)
	d.pause = d.host.Now() - since
	return &cluster.Handover{State: s, Clock: h.ClockReading()}, since, nil
}

// dropPrepared discards everything that a failed reload has set up, without affecting the old
// daemon.
func (d *daemon) dropPrepared() {
	for _, m := range d.mounts {
		m.Abandon()
	}
	d.mounts = nil
	d.host = nil
	d.fence = nil
	d.isReloaded = false
}

// stillRunningText tells the operator that a failed reload has done no harm.
const stillRunningText = "the running daemon goes on"

// reloadFailedError returns the error for a failed reload that leaves the old daemon running.
func reloadFailedError(what, do string) error {
	return &exit.Error{Op: "mount", Path: "--take-over", What: what, Do: do, Code: exit.Unavailable}
}

// noDaemonError returns the error for a failure to connect to the running daemon.
func (d *daemon) noDaemonError(err error) error {
	if !errors.Is(err, socket.ErrNoDaemon) {
		return &exit.Error{Op: "mount", Path: "--take-over", What: err.Error(), Code: exit.NoInput}
	}
	return reloadFailedError("no daemon that can hand its mounts over uses "+d.o.DataDir,
		"start without --take-over; if a daemon is running there, try again after its reload")
}

// requestHandover sends the handover request, loads the state and checks the new settings. The old
// daemon keeps serving in the meantime.
func (d *daemon) requestHandover(ctx context.Context, c *socket.Conn) (a takeover.Response, s *state.State, err error) {
	r := takeover.Request{Version: Version, Format: takeover.Format, Level: state.NewestLevel, Mounts: takeover.MountNames(d.o), Instance: d.o.Instance}
	if err := c.Send(request{TakeOver: &r}); err != nil {
		return a, nil, reloadFailedError(err.Error(), "")
	}
	if err := c.Receive(&a); err != nil {
		return a, nil, reloadFailedError("the running daemon is not responding: "+err.Error(), "see its log")
	}
	if cluster.IsTooOld(a.Version) {
		what := fmt.Sprintf("version %s cannot take over from version %s", Version, a.Version)
		_ = c.Send(takeover.Report{Failed: what}) // closing the connection has the same effect
		return a, nil, &exit.Error{Op: "mount", Path: "--take-over", What: what + "; " + stillRunningText,
			Do: "upgrade to " + cluster.OldestVersion + " first", Code: exit.Refused}
	}
	if a.Refused != "" {
		return a, nil, &exit.Error{Op: "mount", Path: "--take-over", What: a.Refused, Do: a.Do, Code: exit.Refused, Err: a.Reason()}
	}

	if s, err = takeover.ReceiveState(c); err != nil {
		return a, nil, d.reportFailure(c, err)
	}

	if err := d.checkSettings(ctx, c.PeerPID(), &a, s.View()); err != nil {
		_ = c.Send(takeover.Report{Failed: err.Error()}) // closing the connection has the same effect
		return a, nil, err
	}
	if err := dismissLauncher(d.launcher); err != nil {
		return a, nil, d.reportFailure(c, err)
	}
	return a, s, c.Send(takeover.Report{})
}

// checkSettings returns an error if this process's settings prevent it from replacing the old
// daemon. The pid, response and view all come from the old daemon. As a last step, checkSettings
// creates d.fence and verifies the watchdog.
func (d *daemon) checkSettings(ctx context.Context, pid int, a *takeover.Response, v *state.View) error {
	if err := d.o.CheckPorts(pid); err != nil {
		return err
	}
	if point := findUnsharedMount(d.o); point != "" && isInOtherMountNamespace(pid) {
		return reloadFailedError(unsharedMount(point)+"; "+stillRunningText, shareMount)
	}
	running := cluster.RunningHost{ID: a.Host, Version: a.Version, Cluster: a.Cluster, Secrets: a.Secrets}
	if err := cluster.CheckReload(ctx, d.clusterConfig, running, v); err != nil {
		return clusterError(err, exit.NoInput)
	}
	return d.prepareFencing(d.findSessionTTL(v, a.Name))
}

// reportFailure tells the old daemon to keep running, and returns the error to exit with.
func (d *daemon) reportFailure(c *socket.Conn, err error) error {
	_ = c.Send(takeover.Report{Failed: err.Error()}) // closing the connection has the same effect
	return reloadFailedError(err.Error()+"; "+stillRunningText, "")
}

// importHandover builds the host and the mounts from a handover, without starting them.
func (d *daemon) importHandover(c *socket.Conn, a takeover.Response, h *takeover.Handover, v *state.View, log *pendingLog) error {
	devices := c.TakeFiles()
	defer func() {
		for _, fd := range devices { // those not yet passed to fs.Import
			_ = unix.Close(fd)
		}
	}()
	if len(devices) != len(h.Mounts) || len(h.Mounts) != len(d.o.Mounts) {
		return fmt.Errorf("%d devices for %d of %d mounts", len(devices), len(h.Mounts), len(d.o.Mounts))
	}

	d.host = lockd.New(d.hostConfig(a.Name, a.Host, log))
	if err := h.CheckMemory(d.host.Memory().Limit()); err != nil {
		return err
	}
	d.host.OnChange(d.warnOfFullTree)
	if err := d.host.ImportSession(v, h.Host); err != nil {
		return err
	}

	shared := fs.NewHostMounts(d.host)
	for i, m := range d.o.Mounts {
		device := devices[0]
		devices = devices[1:]
		mounted, err := fs.Import(d.mountOptions(shared, m), h.Mounts[i], device)
		if err != nil {
			return err
		}
		d.mounts = append(d.mounts, mounted)
	}

	d.host.FinishImport()
	return d.fence.Import(h.Fence)
}

// serveImportedMounts starts serving the mounts, beginning with the requests that were waiting
// during the reload.
func (d *daemon) serveImportedMounts() {
	var caughtUp sync.WaitGroup
	caughtUp.Add(len(d.mounts))
	for _, m := range d.mounts {
		m.Serve(caughtUp.Done)
	}
	caughtUp.Wait()
	d.host.FinishReload()
}

// keepSessionSettings makes a reloaded daemon keep the host name and TTL of the existing session.
// If the new settings ask for different values, it adds a warning to d.reloadWarnings.
func (d *daemon) keepSessionSettings() {
	if name := d.host.Name(); name != d.o.Name {
		d.reloadWarnings = append(d.reloadWarnings,
			fmt.Sprintf("--name is still %s; restart the daemon to change it to %s", name, d.o.Name))
		d.clusterConfig.Name = name
	}
	if ttl := d.host.SessionTTL(); ttl != d.o.SessionTTL {
		d.reloadWarnings = append(d.reloadWarnings, fmt.Sprintf(
			"--session-ttl is still %v; %v applies from the next session, which starts when the daemon is restarted or this host loses its session",
			ttl, d.o.SessionTTL))
	}
}

// reopenLog opens this host's copy of the replicated log, once the old daemon has closed it. Until
// then, requests that need the cluster wait.
//
// An error here costs the host all its locks. reopenLog therefore fails only if the log is
// unusable, and turns other problems into warnings.
func (d *daemon) reopenLog(next *cluster.Handover, log *pendingLog, since time.Duration) error {
	d.keepSessionSettings()
	if d.o.Reset && d.o.TakeOver == settings.TakeOverIfRunning {
		d.reloadWarnings = append(d.reloadWarnings,
			"--reset is ignored during a reload, but would move the data aside when this container starts again; remove it")
	}
	if err := d.openNode(next); err != nil {
		return err
	}
	if err := d.node.Start(d.host); err != nil {
		return err
	}
	log.node.Store(d.node)

	// If the cluster does not respond, continue without it, as the old daemon would have. The host
	// must be running in order to tell holders that their locks are lost.
	ctx, cancel := context.WithTimeout(context.Background(), min(d.o.OpTimeout, d.host.SessionTTL()/4))
	defer cancel()
	if d.node.Ready(ctx) != nil {
		if err := d.node.Err(); err != nil {
			return clusterError(err, exit.Software)
		}
		d.reloadWarnings = append(d.reloadWarnings, "the cluster has not responded yet; see lockfs status")
	}
	d.host.StartProposing()

	if d.o.TakeOver == settings.TakeOverIfRunning {
		d.idleDaemons.expect()
	}
	if err := d.listenHTTP(); err != nil {
		d.reloadWarnings = append(d.reloadWarnings, err.Error()+", and reload again")
	}
	d.publishSources(true)
	go d.acceptRequests()
	d.logPause = d.host.Now() - since
	if err := d.setLimits(); err != nil {
		d.reloadWarnings = append(d.reloadWarnings, err.Error()+"; reload again")
	}
	d.reloadWarnings = append(d.reloadWarnings, protectMountPoints(d.o, d.log)...)
	return nil
}

// A pendingLog is the lockd.Log that the host uses during a reload, when the cluster node is not
// open yet. It forwards calls to the node once the node is open. The host must not call Propose or
// Renew before then.
type pendingLog struct{ node atomic.Pointer[cluster.Node] }

var errNotOpen = errors.New("this daemon is taking over and has not opened its log yet")

// Propose implements lockd.Log.
func (l *pendingLog) Propose(entry []byte, done func(error)) { l.node.Load().Propose(entry, done) }

// HasSlowSyncs implements lockd.DiskLog.
func (l *pendingLog) HasSlowSyncs() bool { return l.node.Load().HasSlowSyncs() }

// Renew implements lockd.Log.
func (l *pendingLog) Renew(session uint64, stamp int64) { l.node.Load().Renew(session, stamp) }

// ReadIndex implements lockd.Log.
func (l *pendingLog) ReadIndex(done func(index uint64, err error)) {
	if n := l.node.Load(); n != nil {
		n.ReadIndex(done)
	} else {
		done(0, errNotOpen)
	}
}

// CheckSpace implements lockd.Log.
func (l *pendingLog) CheckSpace() error {
	if n := l.node.Load(); n != nil {
		return n.CheckSpace()
	}
	return nil
}

// ConfirmLock implements lockd.Log.
func (l *pendingLog) ConfirmLock(ctx context.Context, host string, held lockd.LockRef) (bool, error) {
	if n := l.node.Load(); n != nil {
		return n.ConfirmLock(ctx, host, held)
	}
	return false, errNotOpen
}

// ListHolders implements lockd.Log.
func (l *pendingLog) ListHolders(ctx context.Context, host string, ino uint64) ([]lockd.LockSummary, error) {
	if n := l.node.Load(); n != nil {
		return n.ListHolders(ctx, host, ino)
	}
	return nil, errNotOpen
}

// FindWriter implements lockd.Log.
func (l *pendingLog) FindWriter(ctx context.Context, host string, q lockd.WriterQuery) (*lockd.LockSummary, error) {
	if n := l.node.Load(); n != nil {
		return n.FindWriter(ctx, host, q)
	}
	return nil, errNotOpen
}

// FindWriters implements lockd.Log.
func (l *pendingLog) FindWriters(ctx context.Context, host string, q lockd.WritersQuery) ([]lockd.Writer, error) {
	if n := l.node.Load(); n != nil {
		return n.FindWriters(ctx, host, q)
	}
	return nil, errNotOpen
}

// FindVictims implements lockd.Log.
func (l *pendingLog) FindVictims(ctx context.Context, host string, ino uint64) (lockd.Victims, error) {
	if n := l.node.Load(); n != nil {
		return n.FindVictims(ctx, host, ino)
	}
	return lockd.Victims{}, errNotOpen
}

// History implements lockd.Log.
func (l *pendingLog) History(ctx context.Context, host string, q history.Query) (history.Result, error) {
	if n := l.node.Load(); n != nil {
		return n.History(ctx, host, q)
	}
	return history.Result{}, errNotOpen
}

// RevokeLock implements lockd.Log.
func (l *pendingLog) RevokeLock(ctx context.Context, host string, r lockd.Revocation) (bool, error) {
	if n := l.node.Load(); n != nil {
		return n.RevokeLock(ctx, host, r)
	}
	return false, errNotOpen
}
