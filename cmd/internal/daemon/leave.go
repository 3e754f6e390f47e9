package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// A leaveRequest passes a leave command to the goroutine that runs serve.
type leaveRequest struct {
	done chan struct{} // closed when the command has finished
	err  error         // the result; valid once done is closed
}

// requestLeave passes a leave command to the goroutine that runs serve, and waits for the result.
// That goroutine shuts the daemon down even if leaving then fails. requestLeave therefore first
// rejects a command that is certain to fail.
func (d *daemon) requestLeave(ctx context.Context) error {
	isOtherPermanent := func(h cluster.HostStatus) bool { return h.ID != d.node.Identity().Host && !h.Transient }
	if !slices.ContainsFunc(d.node.Hosts(), isOtherPermanent) {
		return fmt.Errorf("this is the only host in its cluster that is not transient, so the state would be lost; "+
			"add a permanent host first, or stop the daemon and delete %s if it is no longer needed",
			d.o.DataDir)
	}
	if err := d.node.CheckMajority(); err != nil {
		return err
	}
	if err := d.node.CheckLeave(); errors.Is(err, cluster.ErrDisputed) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w; first start the hosts that are down, or remove them with lockfs leave NAME", err)
	}

	l := &leaveRequest{done: make(chan struct{})}
	select {
	case d.leaveRequests <- l:
	case <-ctx.Done():
		return errors.New("the daemon is already shutting down")
	}
	select {
	case <-l.done:
		return trimPrefix(l.err)
	case <-ctx.Done():
		return errors.New("the command has not finished; see the daemon's log for the result")
	}
}

// leaveTimeout limits how long this host waits for the cluster to remove it.
const leaveTimeout = 30 * time.Second

// leaveCluster removes this host from its cluster, as requested by `lockfs leave`.
//
// It first waits for processes to release their locks, for up to the --drain timeout. Closing the
// channel cuts that wait short. The mounts stay up until `lockfs leave` has read the outcome.
func (d *daemon) leaveCluster(l *leaveRequest, hurry <-chan struct{}) error {
	d.drain(hurry)
	if _, err := d.freeSlots(context.Background(), d.host.Name()); err != nil {
		d.log.Warn("this host may still have a slot; run lockfs leave with its name on another host", "err", err)
	}

	err := d.host.Close()
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
		defer cancel()
		err = d.node.Leave(ctx)
	}
	if err != nil {
		err = fmt.Errorf("this host could not leave and is still a member; start it again: %w", trimPrefix(err))
	} else {
		d.log.Info("this host left its cluster", "cluster", d.node.Identity().Cluster)
	}

	l.err = err
	close(l.done)
	d.awaitCommands()
	d.unmount()
	return err
}

// removeHost removes the named host, which must not be this one, from the cluster. It also frees
// any slots that the named host still holds from `lockfs run --slots`, even if that host was
// removed earlier. The response has one line for each freed slot.
func (d *daemon) removeHost(ctx context.Context, name string, force bool) (answer string, err error) {
	if name == d.node.Name() {
		return "", errors.New("this is the host itself; run lockfs leave without a name")
	}
	removal := d.node.RemoveHost(ctx, name, force)
	if removal == nil {
		d.log.Info("removed a host from the cluster by command", "host", name, "force", force)
	} else if !errors.Is(removal, cluster.ErrUnknownHost) {
		return "", trimPrefix(removal)
	}

	paths, err := d.freeSlots(ctx, name)
	switch {
	case err != nil:
		return "", fmt.Errorf("%s is not a host of the cluster, but it may still have a slot: %w; run this command again", name, trimPrefix(err))
	case len(paths) == 0:
		return "", trimPrefix(removal)
	}
	for _, path := range paths {
		answer += "freed the slot " + output.Printable(path) + "\n"
	}
	return answer, nil
}

// freeSlots removes the named host's orphan locks on slots. It logs and returns the path of each
// freed slot.
func (d *daemon) freeSlots(ctx context.Context, host string) (paths []string, err error) {
	paths, err = d.host.FreeSlots(ctx, host)
	for _, path := range paths {
		d.log.Info("freed the slot of a host that leaves the cluster", "host", host, "path", path)
	}
	return paths, err
}

// responseReadTimeout is how long a client has to read the result of a command before the mounts go
// away.
const responseReadTimeout = 5 * time.Second

// unmount unmounts all mounts, and waits up to responseReadTimeout for programs that are still
// reading a response from .lockfs/control.
func (d *daemon) unmount() {
	for _, m := range d.mounts {
		if err := m.Unmount(); err != nil {
			d.log.Warn("cannot unmount", "err", err)
		}
	}
	select {
	case err := <-d.watchMounts():
		d.log.Debug("the mounts have stopped", "err", err)
	case <-time.After(responseReadTimeout):
	}
}
