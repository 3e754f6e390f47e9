package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// A member that announces itself at a new address has either moved or been cloned. A clone must not
// replace a running original, because two daemons would then share one vote. The leader first asks
// at the old address. Silence proves nothing, so it then waits until the earlier session has ended.

// copiedHostText is the message for a host that runs already, at an address.
const copiedHostText = "a host with the same host id is already running, at %s: one of the two data directories " +
	"is a copy of the other; let the copy join as a new host, with --reset"

// checkMove returns an error if a member must not be admitted at a new address, or not yet. One
// daemon that can be reached under both addresses is no clone: at the old address it names the new
// one as its own.
func (m *membership) checkMove(ctx context.Context, req *clusterpb.AdmitRequest) *clusterpb.Error {
	was, isListed := m.replica.view().Host(req.Host)
	if !isListed || was.Address == req.Address {
		return nil
	}
	if req.Host != m.id() && m.config.isRunningAt(ctx, m.roster.port, req.Host, was.Address) {
		return refusal(clusterpb.ErrorKind_INVALID, copiedHostText, was.Address)
	}
	view, renewed := m.replica.view(), uint64(0)
	for s := range view.Sessions() {
		if s.Host == was.Name {
			renewed = max(renewed, s.Renewed)
		}
	}
	if renewed == 0 || !req.IsRestarted || view.HostCount() == 1 {
		return nil
	}
	e := refusal(clusterpb.ErrorKind_NAME_TAKEN, "its address has changed from %s, so it must wait until its earlier session has ended", was.Address)
	e.Earlier = &clusterpb.EarlierSession{Address: was.Address, Renewed: renewed}
	return e
}

// isRunningAt reports whether a daemon with a host ID answers at an address, and names it as its own.
func (c Config) isRunningAt(ctx context.Context, port *wire.Port, id, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.copyTimeout, oldAddressTimeout))
	defer cancel()
	conn, err := port.Connect(ctx, address)
	if err != nil {
		return false
	}
	defer conn.Close()
	st, err := clusterpb.NewClusterClient(conn).Status(ctx, &clusterpb.StatusRequest{})
	return err == nil && conn.Peer().Host == id && st.Address == address
}

// oldAddressTimeout limits the wait for an answer from the old address of a host that has moved.
// Usually no answer comes.
const oldAddressTimeout = time.Second

// A cloneDetector watches the earlier session while this host waits for its end.
type cloneDetector struct {
	lastRenewal uint64
	renewals    int
}

// cloneRenewals is the number of distinct renewals that prove a running original. The first is the
// last one before the wait, and the second may have been in flight when the earlier daemon died.
const cloneRenewals = 3

// check returns an error if the session keeps being renewed. s may be nil.
func (d *cloneDetector) check(s *clusterpb.EarlierSession) error {
	if s.GetRenewed() > d.lastRenewal {
		d.lastRenewal = s.Renewed
		d.renewals++
		if d.renewals >= cloneRenewals {
			return &kindError{ErrRefused, refusedPrefix + fmt.Sprintf(copiedHostText, printable(s.Address))}
		}
	}
	return nil
}
