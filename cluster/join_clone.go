package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// A member that announces itself at a new address has either moved or been cloned. A clone must not
// replace a running original, because two daemons would then share one vote. The leader therefore
// first contacts the old address. A lack of response proves nothing, so the leader then also waits
// for the host's previous session to end.

// copiedHostText is the format of the error for a host that runs from a copy of another host's data
// directory. The %s is the address of that other host.
const copiedHostText = "a host with the same host id is already running, at %s: one of the two data directories " +
	"is a copy of the other; run lockfs join --reset on the copy to add it as a new host"

// checkMove returns an error if a member must not be admitted at a new address. A member that has
// restarted is refused until its previous session has ended, unless it is the cluster's only host.
//
// A member is also refused if the original host is still running at the old address, which means
// that the data directory was copied. A single daemon that listens on both addresses passes this
// check, because it reports the new address on both.
func (m *membership) checkMove(ctx context.Context, req *clusterpb.AdmitRequest) *clusterpb.Error {
	was, isListed := m.replica.view().Host(req.Host)
	if !isListed || was.Address == req.Address {
		return nil
	}
	if req.Host != m.id() && isRunningAt(ctx, m.roster.port, req.Host, was.Address) {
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

// isRunningAt reports whether a daemon with the given host ID responds at the given address and
// advertises that address as its own.
func isRunningAt(ctx context.Context, port *wire.Port, id, address string) bool {
	ctx, cancel := wire.WithStepTimeout(ctx, oldAddressTimeout)
	defer cancel()
	conn, err := port.Connect(ctx, address)
	if err != nil {
		return false
	}
	defer conn.Close()
	st, err := clusterpb.NewClusterClient(conn).Status(ctx, &clusterpb.StatusRequest{})
	return err == nil && conn.Peer().Host == id && st.Address == address
}

// oldAddressTimeout limits how long to wait for each response from the old address of a host that
// has moved. Usually nothing responds there.
const oldAddressTimeout = time.Second

// A cloneDetector watches this host's previous session while the host waits for that session to
// end. If the session keeps being renewed, this host is a clone of another host that is still
// running.
type cloneDetector struct {
	lastRenewal uint64
	renewals    int
}

// cloneRenewals is how many distinct renewals of its previous session a host must see to conclude
// that it is a clone of a host that is still running. Two are not enough. The first renewal
// happened before the host started watching, and the second may have been in flight when the
// previous daemon died.
const cloneRenewals = 3

// check returns an error if this host's previous session, s, keeps being renewed, which means that
// this host is a clone. s may be nil.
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
