package takeover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// LoadTimeout limits how long the new daemon may take to load the state. It can be generous,
// because the old daemon keeps serving in the meantime.
const LoadTimeout = 2 * time.Minute

// failureTimeout applies when the old daemon has failed to suspend the mounts and the host. It
// limits the time spent on reporting that failure to the new daemon.
const failureTimeout = 5 * time.Second

// A handoverAttempt holds the old daemon's state while it handles one Request to hand over.
type handoverAttempt struct {
	Daemon
	source  *Source
	isReady bool          // all mounts are being served
	mounts  []*fs.Mounted // nil unless isReady
}

// handOver runs the old daemon's side of the protocol. It returns nil without handing over if the
// daemon is shutting down.
func (a *handoverAttempt) handOver(c *socket.Conn, r *Request) error {
	answer := a.checkRequest(r, c.PeerPID())
	_ = c.SetDeadline(time.Now().Add(LoadTimeout))
	if err := c.Send(answer); err != nil {
		return err
	}
	switch {
	case answer.TryAgain:
		return ErrTryAgain
	case answer.Refused != "":
		return errors.New(answer.Refused)
	}

	sent := a.Host.View()
	if err := sendState(c, sent); err != nil {
		return err
	}
	if err := awaitReport(c); err != nil {
		return err
	}

	// Run all potentially slow checks before any program is paused.
	if _, err := a.Host.Barrier(nil); err != nil {
		reason := "no majority of the cluster answers, and the new daemon would wait for one"
		if slices.Contains(a.Node.FullDisks(), a.Node.Name()) {
			reason = "the disk of this host is full, and the new daemon would wait for free space"
		}
		_ = c.Send(Handover{Failed: reason}) // err is returned either way
		return err
	}
	if err := a.Node.CheckReloadSpeed(); err != nil {
		_ = c.Send(Handover{Failed: err.Error()}) // err is returned either way
		return err
	}
	if err := a.Fence.AwaitGuard(); err != nil {
		_ = c.Send(Handover{Failed: err.Error()}) // err is returned either way
		return err
	}

	a.source.pauseMu.Lock()
	defer a.source.pauseMu.Unlock()
	if a.source.isClosed {
		return c.Send(Handover{Failed: "it is shutting down"})
	}
	a.Node.PrepareForReload()
	if err := a.awaitFreshLease(); err != nil {
		_ = c.Send(Handover{Failed: err.Error()}) // err is returned either way
		return err
	}
	return a.pauseAndCommit(c, r, sent)
}

// pauseAndCommit performs the final step of a reload, which cannot be undone once it succeeds. It
// suspends the mounts and the host, sends the handover, and tells the new daemon to start serving.
// Programs that use the mounts are blocked in the meantime. The given view is the state that the
// new daemon has already received.
//
// If pauseAndCommit returns an error, the reload has not happened, and this daemon has resumed
// serving.
func (a *handoverAttempt) pauseAndCommit(c *socket.Conn, r *Request, sent *state.View) error {
	limit := a.pauseTimeout()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	_ = c.SetDeadline(time.Now().Add(limit))
	since := int64(a.Host.Now())

	if err := a.suspend(ctx); err != nil {
		_ = c.SetDeadline(time.Now().Add(failureTimeout)) // the first deadline has usually passed
		_ = c.Send(Handover{Failed: err.Error()})         // err is returned either way
		return err
	}

	err := a.sendHandover(c, sent, since)
	if err == nil {
		err = awaitReport(c)
	}
	if err == nil {
		err = c.Send(Decision{Serve: true})
	}
	if err != nil {
		a.Host.Resume()
		a.resumeMounts()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("the pause took longer than %v, a quarter of the session TTL; lockfs status shows which users have many files open: %w", limit, err)
		}
		return err
	}

	// The new daemon owns the mounts now. Disarm the aborters first, so that this process's exit
	// cannot abort the mounts, and set isCommitted before abandoning them, so that their end is not
	// mistaken for a failure.
	for _, m := range a.mounts {
		m.DisarmAborter()
	}
	a.source.isCommitted.Store(true)
	for _, m := range a.mounts {
		m.Abandon()
	}
	a.Host.Abandon()
	a.Log.Info("the new daemon has taken over; this one is exiting", "version", r.Version, "pid", c.PeerPID())
	a.source.successor = c.PeerPID()
	a.AnnounceSuccessor(c.PeerPID())
	close(a.source.done)
	return nil
}

// pauseTimeout returns the longest time for which a reload may block programs.
func (a *handoverAttempt) pauseTimeout() time.Duration { return a.Host.SessionTTL() / 4 }

// awaitFreshLease waits until enough of the lease remains to outlast the pause that a reload
// causes. Programs keep running in the meantime.
func (a *handoverAttempt) awaitFreshLease() error {
	ctx, cancel := context.WithTimeout(context.Background(), min(a.Host.SessionTTL()/2, LoadTimeout/2))
	defer cancel()
	return a.Host.AwaitFreshLease(ctx)
}

// suspend suspends the mounts and then the host. The order matters, because requests in progress
// cannot finish once the host is suspended. On error, nothing remains suspended.
func (a *handoverAttempt) suspend(ctx context.Context) error {
	if err := fs.Suspend(ctx, a.mounts); err != nil {
		return err
	}
	err := a.Host.Suspend(ctx)
	if err != nil {
		a.resumeMounts()
	}
	return err
}

func (a *handoverAttempt) resumeMounts() {
	for _, m := range a.mounts {
		m.Resume()
	}
}

// sendState streams a snapshot of the state to the new daemon. The old daemon keeps serving in the
// meantime.
func sendState(c *socket.Conn, v *state.View) error {
	if _, err := v.WriteTo(socket.PartWriter{Conn: c}); err != nil {
		return err
	}
	return c.Send(socket.Part{})
}

// ReceiveState reads the state that the old daemon sends after its Response.
func ReceiveState(c *socket.Conn) (*state.State, error) {
	return state.ReadSnapshot(&socket.PartReader{Conn: c})
}

// awaitReport waits for the new daemon's Report, and returns any failure in it as an error.
func awaitReport(c *socket.Conn) error {
	var r Report
	if err := c.Receive(&r); err != nil {
		return fmt.Errorf("it is not responding: %w", err)
	}
	if r.Failed != "" {
		return errors.New(r.Failed)
	}
	return nil
}

// sendHandover exports the suspended host and mounts, and sends them to the new daemon. That daemon
// already has the state as of the given view, so only later log entries are included. The since
// parameter is the time at which the mounts were suspended, in CLOCK_BOOTTIME nanoseconds.
func (a *handoverAttempt) sendHandover(c *socket.Conn, sent *state.View, since int64) error {
	now := a.Host.View()
	h := Handover{Host: a.Host.Export(), PausedSince: since, Former: a.source.previousInstancesWith(a.Options.Instance)}
	clock := a.Node.ReadClock()
	age := time.Since(clock.SeenAt) // read first, so that a delay can only make ClockSeenAt later
	h.Clock = clock.Value
	h.ClockSeenAt = boottime.Now() - age

	var err error
	h.Fence, err = a.Fence.Export(a.pauseTimeout() - (a.Host.Now() - time.Duration(since)))
	if err != nil {
		return err
	}

	h.Entries, err = a.Node.EntriesAfter(sent.Index(), now.Index())
	if err != nil {
		a.Log.Debug("sending the whole state", "err", err)
		var b bytes.Buffer
		if _, err := now.WriteTo(&b); err != nil {
			return err
		}
		h.State = b.Bytes()
	}

	var devices []int
	for _, m := range a.mounts {
		x, device, err := m.Export()
		if err != nil {
			return err
		}
		h.Mounts = append(h.Mounts, x)
		devices = append(devices, device)
	}

	ledger := a.Host.Memory() // after the export, which charges for listings
	h.MemoryLimit = ledger.Limit()
	h.Memory = ledger.ByUser()
	h.RemovedValues = ledger.KindByUser(memory.RemovedValues)
	return h.send(c, devices)
}
