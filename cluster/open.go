package cluster

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// Open locks the data directory against other daemons, verifies its contents, binds the ports and
// opens the log. If the directory is missing or empty, the host becomes a new single-host cluster
// or, if Config.Join or Config.ClusterID is set, waits to join one.
//
// Open repairs whatever a crash left behind. Any other problem, such as a damaged or missing file,
// a newer format, wrong permissions or a port in use, results in an error that says what to do, and
// leaves the directory unchanged.
//
// No entries are applied until Start. The caller must Close the node even if it never starts it.
func Open(config Config) (*Node, error) {
	c := config.withDefaults()
	n, err := open(c)
	if errors.As(err, new(portError)) {
		return nil, fmt.Errorf("lockfs: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("lockfs: open the data directory %s: %w", c.Dir, err)
	}
	return n, nil
}

// A portError is a failure to open one of the host's ports. The data directory is not to blame for
// it, so Open leaves the directory out of the message.
type portError struct{ error }

func (e portError) Unwrap() error { return e.error }

func open(c Config) (_ *Node, err error) {
	undo := func(f func() error) {
		if err != nil {
			_ = f() // err is the more useful error
		}
	}

	options := storage.LockOptions{Reset: c.Reset}
	if c.Handover != nil {
		c.Reset, options = false, storage.LockOptions{HandedOverState: c.Handover.State.View()}
	}
	dir, err := storage.Lock(c.Dir, options)
	if err != nil {
		return nil, err
	}
	defer undo(func() error { dir.Release(); return nil })
	c.Dir = dir.Path

	keepsData := !dir.IsNew() && !c.Reset
	isFormerClusterRunning := false
	if keepsData {
		if err := cmp.Or(checkNotDiverged(c.Dir), c.checkStage(&dir.Contents.Identity)); err != nil {
			return nil, err
		}
		isFormerClusterRunning, err = c.checkFormerCluster(&dir.Contents.Identity)
		if err != nil {
			return nil, err
		}
	}
	if !dir.IsNew() && c.Reset {
		if err := c.checkReset(); err != nil {
			return nil, err
		}
	}

	listener, err := c.listen()
	if err != nil {
		return nil, portError{err}
	}
	defer undo(listener.Close)
	if keepsData {
		if err := c.checkNotFormerMember(&dir.Contents.Identity, listener.advertise.String()); err != nil {
			return nil, err
		}
	}
	g, err := c.listenGossip(listener)
	if err != nil {
		return nil, portError{err}
	}
	if g != nil {
		defer undo(g.Close)
	}

	// Everything above only validates. The steps below modify the directory.
	if c.Reset {
		to, err := dir.MoveAside()
		if err != nil {
			return nil, err
		}
		if to != "" {
			c.Logger.Info("starting as a new host, as requested by --reset", "old data", to)
		}
	}
	if dir.IsNew() {
		if err := dir.Create(c.newIdentity(listener.ip.IsLoopback())); err != nil {
			return nil, err
		}
		if c.memberOf == "" && !c.awaitsCluster() {
			c.Logger.Info("created a single-host cluster; to share locks with other hosts, see lockfs help cluster")
		}
	}

	n, err := openNode(c, dir, listener, g)
	if err != nil {
		return nil, err
	}
	n.probation.address = listener.advertise.String()
	n.probation.hasSeenOld = isFormerClusterRunning
	return n, nil
}

// openNode opens the files in the locked data directory, and creates the Node.
func openNode(c Config, dir *storage.LockedDirectory, listener *listenPort, g *gossip.Gossip) (_ *Node, err error) {
	n := newNode(c, dir.Contents)
	n.roster.gossip = g
	defer func() {
		if err != nil {
			_ = n.closeFiles() // err is the more useful error
		}
	}()

	secret := c.prepareLocalSecret(dir) // it may read the directory, so it precedes storage.Open
	n.data, err = storage.Open(dir, storage.Options{
		Limits: c.limits, Logger: c.Logger, LibraryLogger: n.libraryLogger,
		Disconnect: n.disconnectLeader, Fail: n.fail, Fault: c.fault,
		OnSpeedChange: func() { signal(n.wakeups.reviewMembers) },
	})
	if err != nil {
		return nil, err
	}
	err = n.data.UpdateIdentity(func(id *storage.Identity) {
		id.Name = storage.HostName(c.Name, id.Name)
		if c.AllowSecondCluster {
			id.IsUnconfirmed = false
			id.AwaitsCallers = false
			id.ClaimedBy = ""
			id.FormerCluster = nil
			id.ReplacedCluster = nil
		}
	})
	if err != nil {
		return nil, err
	}

	n.roster.port, err = wire.New(wire.Config{
		Listener: listener.Listener, Advertise: listener.advertise, TLS: c.TLS,
		Self: n.wireIdentity, IsRemoved: n.isRemoved, OwnUserOnly: c.OwnUserOnly, Dial: c.dial,
		Secret: secret, ReadSecret: storage.ReadLocalSecret,
		AvoidsRaft: n.IsMoveUnconfirmed, OnOtherCluster: n.retireIfReplaced, Logger: c.Logger,
	})
	return n, err
}

// PreviousMounts returns the record that the previous daemon last passed to SaveMounts, or nil.
func (n *Node) PreviousMounts() []byte { return n.previousMounts }

// SaveMounts durably stores the daemon's record of its mounts, for the next daemon to read with
// PreviousMounts. The record can be any JSON text.
func (n *Node) SaveMounts(record []byte) error {
	if err := n.data.SaveMounts(record); err != nil {
		return fmt.Errorf("lockfs: record the mounts in %s: %w", n.config.Dir, err)
	}
	return nil
}

// newIdentity returns the identity for a new data directory: either the sole member of a new
// cluster, or a host that is waiting to join one.
func (c Config) newIdentity(isLoopback bool) storage.Identity {
	id := storage.NewIdentity(storage.HostName(c.Name, ""))
	switch {
	case c.memberOf != "":
		id.Cluster, id.Joined = c.memberOf, true
	case !c.awaitsCluster():
		id.SetNewCluster(storage.NewID())
		id.IsUnconfirmed = true
		id.AwaitsCallers = !isLoopback // a standalone host starts without delay
	}
	return id
}

// awaitsCluster reports whether a new host waits to join a cluster, instead of creating one.
func (c Config) awaitsCluster() bool { return len(c.Join) > 0 || c.ClusterID != "" }

// checkStage returns an error if the host's stored identity does not allow it to start with this
// configuration. For example, the host may have been removed from its cluster.
func (c Config) checkStage(id *storage.Identity) error {
	switch {
	case id.Stage() == storage.Removed:
		return errNoLongerMember(*id)
	case id.Stage() == storage.Waiting && !c.awaitsCluster():
		return errors.New("its host is waiting to join a cluster: start it with --config or --join as before, " +
			"or with --reset to create a cluster of its own")
	case c.Handover != nil: // CheckReload has done the rest; failing now would lose all locks
		return nil
	}
	return cmp.Or(c.checkNotClaimed(id), c.checkClusterID(id.Cluster))
}

// checkClusterID returns an error if Config.ClusterID names a cluster other than this host's. The
// argument is the ID of this host's cluster.
func (c Config) checkClusterID(own string) error {
	if own == "" || c.ClusterID == "" || own == c.ClusterID {
		return nil
	}
	return &kindError{ErrRefused, fmt.Sprintf("this host belongs to the cluster %s, but the cluster-id setting names %s; to join that one use "+
		"lockfs join --reset or lockfs mount --reset; to keep the current one, for example after a restore, remove the setting", own, c.ClusterID)}
}
