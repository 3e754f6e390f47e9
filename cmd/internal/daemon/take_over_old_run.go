package daemon

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// loadTimeout limits how long the next run may take to load the state. Nothing waits for that.
const loadTimeout = 2 * time.Minute

// failureTime is the time in which a run that has not taken over says why, and ends.
const failureTime = 10 * time.Second

// answerNextRun hands over to another run. If the take-over fails during a reload and the other run
// hangs, answerNextRun kills that run, so that the reload does not wait for ever.
func (d *daemon) answerNextRun(c *socket.Conn, r *takeOverRequest) {
	next, openErr := unix.PidfdOpen(c.PeerPID(), 0)
	if openErr == nil {
		defer unix.Close(next)
	}
	err := d.handOver(c, r)
	if err == nil || errors.Is(err, errTryAgain) {
		return
	}
	d.log.Warn("another run of the program did not take over; this one goes on", "version", r.Version, "pid", c.PeerPID(), "err", err)
	if c.Close(); openErr == nil && d.startedRuns.Load() > 0 {
		killUnlessEnded(next, failureTime)
	}
}

// handOver hands everything over to the next run. After an error this daemon goes on.
func (d *daemon) handOver(c *socket.Conn, r *takeOverRequest) error {
	if !d.handingOver.TryLock() {
		return c.Send(takeOverAnswer{Refused: "another run is taking over already", Do: "wait for it", TryAgain: true})
	}
	defer d.handingOver.Unlock()
	answer := d.answerTakeOver(r, c.PeerPID())
	_ = c.SetDeadline(time.Now().Add(loadTimeout))
	if err := c.Send(answer); err != nil {
		return err
	}
	switch {
	case answer.TryAgain:
		return errTryAgain
	case answer.Refused != "":
		return errors.New(answer.Refused)
	}
	sent := d.host.View()
	if err := sendState(c, sent); err != nil {
		return err
	}
	if err := awaitReport(c); err != nil {
		return err
	}
	if _, err := d.host.Barrier(nil); err != nil {
		reason := "no majority of the cluster answers, and the next daemon would wait for one"
		if slices.Contains(d.node.FullDisks(), d.node.Name()) {
			reason = "the disk of this host is full, and the next daemon would wait for room"
		}
		_ = c.Send(handover{Failed: reason}) // err is the reason
		return err
	}
	if err := d.fence.AwaitGuard(); err != nil {
		_ = c.Send(handover{Failed: err.Error()}) // err is the reason
		return err
	}
	d.pausing.Lock()
	defer d.pausing.Unlock()
	if d.ends {
		return c.Send(handover{Failed: "it is ending"})
	}
	d.node.PrepareForNextRun()
	if err := d.awaitFreshLease(); err != nil {
		_ = c.Send(handover{Failed: err.Error()}) // err is the reason
		return err
	}

	// From here on callers wait.
	limit := d.pauseLimit()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	_ = c.SetDeadline(time.Now().Add(limit))
	since := int64(d.host.Now())
	if err := d.suspend(ctx); err != nil {
		_ = c.SetDeadline(time.Now().Add(requestTimeout)) // the limit has usually passed
		_ = c.Send(handover{Failed: err.Error()})         // err is the reason
		return err
	}
	err := d.sendHandover(c, answer.Format, sent, since)
	if err == nil {
		err = awaitReport(c)
	}
	if err == nil {
		err = c.Send(decision{Serve: true})
	}
	if err != nil {
		d.host.Resume()
		d.resumeMounts()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("the pause took over %v, a quarter of the session; lockfs status shows which users have much open: %w", limit, err)
		}
		return err
	}
	for _, m := range d.mounts {
		m.DisarmGuard()
	}
	d.decided.Store(true)
	for _, m := range d.mounts {
		m.Abandon()
	}
	d.host.Abandon()
	d.log.Info("another run of the program has taken over; this one ends", "version", r.Version, "pid", c.PeerPID())
	d.successor = c.PeerPID()
	d.notifyManager(successorState(d.successor, r.FeedsWatchdog))
	close(d.handedOver)
	return nil
}

// pauseLimit is the longest time for which a take-over makes programs wait.
func (d *daemon) pauseLimit() time.Duration { return d.host.SessionTTL() / 4 }

// awaitFreshLease waits until the lease is long enough for a pause. Programs do not wait meanwhile.
func (d *daemon) awaitFreshLease() error {
	ctx, cancel := context.WithTimeout(context.Background(), min(d.host.SessionTTL()/2, loadTimeout/2))
	defer cancel()
	return d.host.AwaitFreshLease(ctx)
}

// suspend stops the mounts, then the host.
func (d *daemon) suspend(ctx context.Context) error {
	if err := fs.Suspend(ctx, d.mounts); err != nil {
		return err
	}
	err := d.host.Suspend(ctx)
	if err != nil {
		d.resumeMounts()
	}
	return err
}

func (d *daemon) resumeMounts() {
	for _, m := range d.mounts {
		m.Resume()
	}
}

// answerTakeOver decides whether another run, the process pid, may take over.
func (d *daemon) answerTakeOver(r *takeOverRequest, pid int) takeOverAnswer {
	a := takeOverAnswer{Version: Version, Name: d.node.Name(), Host: d.node.Identity().Host, Format: min(handoverFormat, r.Format),
		Cluster: d.node.Identity().Cluster, Secrets: d.clusterConfig.Secrets}
	level := d.host.View().Level()
	switch own := mountNames(d.o); {
	case d.webSources.Load() == nil || !d.webSources.Load().mounted:
		a.Refused, a.Do, a.TryAgain = "the running daemon is not ready yet", "try again when its mounts answer; to give it other settings before that, stop it and start it again", true
	case r.Instance != "" && slices.Contains(d.former, r.Instance) && !d.givesBack.Load():
		a.Refused, a.Do = "the instance "+r.Instance+" has handed over before, and the running daemon is a later one", "give another --instance"
		a.Superseded = true
	case d.isService() && isInOtherCgroup(pid):
		a.Refused = "the running daemon is a service of systemd, which could neither watch nor stop a daemon outside the service"
		a.Do = "run lockfs reload or systemctl reload lockfs"
	case r.Format == 0:
		a.Refused, a.Do = "version "+r.Version+" cannot take over from version "+Version, "stop the daemon and start it again"
	case r.Level < level:
		a.Refused = fmt.Sprintf("version %s reads format level %d, and the cluster has level %d, which version %s reads", r.Version, r.Level,
			level, Version)
		a.Do = "install a version that reads it; a host cannot go back any more"
	case d.clusterConfig.Secrets != "" && r.Level < firstLevelWithSecrets:
		a.Refused, a.Do = "version "+r.Version+" knows no secret, and would lose the cluster", "install version 0.4 or a later one"
	case d.o.Witness != (len(r.Mounts) == 0):
		a.Refused, a.Do = "a reload cannot change the setting witness", "stop the daemon and start it again"
	case !slices.Equal(own, r.Mounts):
		a.Refused = fmt.Sprintf("the running daemon serves %v, and not %v", own, r.Mounts)
		a.Do = "give the same mount points in the same order; to change them, stop the daemon and start it again"
	default:
		files := 0
		for _, m := range d.mounts {
			files += m.OpenFiles()
		}
		a.Refused, a.Do = checkOpenFiles(files, d.host.SessionTTL())
	}
	return a
}

// sessionPerOpenFile is how long the session must be for each open file of a take-over. The host
// renews nothing while it describes its files, and cannot break that off. It takes about a quarter
// of this time.
const sessionPerOpenFile = 20 * time.Microsecond

// checkOpenFiles returns the refusal and its cure if a pause with so many open files could cost the
// session.
func checkOpenFiles(files int, session time.Duration) (refusal, cure string) {
	if most := int(session / sessionPerOpenFile); files > most {
		return fmt.Sprintf("%d files are open, and a session of %v lasts for a pause with %d at most", files, session, most),
			"try again when fewer files are open, or stop the daemon and start it with a longer --session-ttl"
	}
	return "", ""
}

// firstLevelWithSecrets is the format level that the first version with secret-file reads.
const firstLevelWithSecrets = 4

// partSize is the size of the parts in which the state is sent.
const partSize = 256 << 10

// partWriter sends what is written to it.
type partWriter struct{ c *socket.Conn }

func (w partWriter) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, partSize) {
		if err := w.c.Send(statePart{Data: part}); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// sendState sends the state while the daemon serves.
func sendState(c *socket.Conn, v *state.View) error {
	if _, err := v.WriteTo(partWriter{c}); err != nil {
		return err
	}
	return c.Send(statePart{})
}

// partReader reads what a partWriter has sent.
type partReader struct {
	c    *socket.Conn
	rest []byte
	end  bool
}

func (r *partReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 && !r.end {
		var part statePart
		if err := r.c.Receive(&part); err != nil {
			return 0, err
		}
		if part.Failed != "" {
			return 0, errors.New(part.Failed)
		}
		r.rest, r.end = part.Data, len(part.Data) == 0
	}
	if r.end {
		return 0, io.EOF
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// awaitReport waits until the next run has what was sent.
func awaitReport(c *socket.Conn) error {
	var r takeOverReport
	if err := c.Receive(&r); err != nil {
		return fmt.Errorf("it does not answer: %w", err)
	}
	if r.Failed != "" {
		return errors.New(r.Failed)
	}
	return nil
}

// sendHandover sends what is suspended, and the changes of the state since the one that was sent.
func (d *daemon) sendHandover(c *socket.Conn, format uint32, sent *state.View, since int64) error {
	now := d.host.View()
	h := handover{Host: d.host.Export(), PausedSince: since, Former: d.formerInstances()}
	var err error
	if h.Fence, err = d.fence.Export(d.pauseLimit() - (d.host.Now() - time.Duration(since))); err != nil {
		return err
	}
	if h.Entries, err = d.node.EntriesAfter(sent.Index(), now.Index()); err != nil {
		d.log.Debug("sending the whole state", "err", err)
		var b bytes.Buffer
		if _, err := now.WriteTo(&b); err != nil {
			return err
		}
		h.State = b.Bytes()
	}
	var devices []int
	for _, m := range d.mounts {
		x, device, err := m.Export()
		if err != nil {
			return err
		}
		h.Mounts, devices = append(h.Mounts, x), append(devices, device)
	}
	ledger := d.host.Memory() // after the export, which charges for listings
	h.MemoryLimit, h.Memory, h.RemovedValues = ledger.Limit(), ledger.ByUser(), ledger.KindByUser(memory.RemovedValues)
	return h.send(c, format, devices)
}

// endAfterHandover closes the log and the ports, which the next run is waiting for.
func (d *daemon) endAfterHandover() error {
	var err error
	if d.web != nil {
		err = d.web.Close()
	}
	err = errors.Join(err, d.node.CloseForNextRun())
	d.fence.Close()
	d.reloads.Wait()
	return err
}
