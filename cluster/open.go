package cluster

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// Open locks the data directory against a second daemon, verifies everything in it, opens the port
// and opens the log. A directory that is missing or empty becomes that of a new cluster of one or,
// with Config.Join or ClusterID, of a host that waits to join one.
//
// Open repairs what a crash left. Everything else that is wrong is an error that says what to do: a
// damaged or missing file, a newer format, rights that are too wide or too narrow, a port that is
// in use. Then nothing in the directory was changed.
//
// No entry is applied before Start. The caller must Close the node in any case.
func Open(config Config) (*Node, error) {
	c := config.withDefaults()
	n, err := open(c)
	if err != nil {
		return nil, fmt.Errorf("lockfs: open the data directory %s: %w", c.Dir, err)
	}
	return n, nil
}

func open(c Config) (_ *Node, err error) {
	undo := func(f func() error) {
		if err != nil {
			_ = f() // err is the reason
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
	if !dir.IsNew() && !c.Reset {
		if err := cmp.Or(checkNotDiverged(c.Dir), c.checkStage(&dir.Contents.Identity)); err != nil {
			return nil, err
		}
	}
	listener, err := c.listen()
	if err != nil {
		return nil, err
	}
	defer undo(listener.Close)
	g, err := c.listenGossip(listener)
	if err != nil {
		return nil, err
	}
	if g != nil {
		defer undo(g.Close)
	}

	// From here on the directory is changed.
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
		if err := dir.Create(c.newIdentity()); err != nil {
			return nil, err
		}
		if c.memberOf == "" && !c.awaitsCluster() {
			c.Logger.Info("created a single-host cluster; it shares no locks with other hosts until lockfs invite or lockfs join")
		}
	}
	return openNode(c, dir, listener, g)
}

// openNode opens the locked directory and makes the node.
func openNode(c Config, dir *storage.LockedDirectory, listener *listenPort, g *gossip.Gossip) (_ *Node, err error) {
	n := newNode(c, dir.Contents)
	n.roster.gossip = g
	defer func() {
		if err != nil {
			_ = n.closeFiles() // err is the reason
		}
	}()
	n.data, err = storage.Open(dir, storage.Options{
		Limits: c.limits, Logger: c.Logger, LibraryLogger: n.libraryLogger,
		Disconnect: n.disconnectLeader, Fail: n.fail, Fault: c.fault,
	})
	if err != nil {
		return nil, err
	}
	if err := n.data.UpdateIdentity(func(id *storage.Identity) { id.Name = storage.HostName(c.Name, id.Name) }); err != nil {
		return nil, err
	}
	n.roster.port, err = wire.New(wire.Config{
		Listener: listener.Listener, Advertise: listener.advertise, TLS: c.TLS,
		Self: n.wireIdentity, IsRemoved: n.isRemoved, OwnUserOnly: c.OwnUserOnly, Dial: c.dial,
		AvoidsRaft: n.IsMoveUnconfirmed, OnOtherCluster: n.retireIfReplaced, Logger: c.Logger,
	})
	return n, err
}

// PreviousMounts returns what an earlier run of this host has last given to SaveMounts, or nil.
func (n *Node) PreviousMounts() []byte { return n.previousMounts }

// SaveMounts keeps the daemon's record of its mounts for the next run. The record is any JSON text.
// SaveMounts returns when it is on disk.
func (n *Node) SaveMounts(record []byte) error {
	if err := n.data.SaveMounts(record); err != nil {
		return fmt.Errorf("lockfs: record the mounts in %s: %w", n.config.Dir, err)
	}
	return nil
}

// newIdentity returns the identity for a new directory: that of a cluster of one, or of a host that
// waits to join a cluster.
func (c Config) newIdentity() storage.Identity {
	id := storage.NewIdentity(storage.HostName(c.Name, ""))
	switch {
	case c.memberOf != "":
		id.Cluster, id.Joined = c.memberOf, true
	case !c.awaitsCluster():
		id.SetNewCluster(storage.NewID())
	}
	return id
}

// awaitsCluster reports whether a new host waits to join a cluster, instead of creating one.
func (c Config) awaitsCluster() bool { return len(c.Join) > 0 || c.ClusterID != "" }

// checkStage returns an error if the host of an existing directory must not start with this
// configuration.
func (c Config) checkStage(id *storage.Identity) error {
	switch {
	case id.Stage() == storage.Removed:
		return errNoLongerMember(*id)
	case id.Stage() == storage.Waiting && !c.awaitsCluster():
		return errors.New("its host waits to join a cluster: start it with --join as before, or with --reset to create a cluster of its own")
	case c.Handover != nil: // CheckNextRun has checked the rest; an error would cost all locks
		return nil
	}
	return c.checkClusterID(id.Cluster)
}

// checkClusterID returns an error if the host belongs to another cluster than that of ClusterID.
func (c Config) checkClusterID(own string) error {
	if own == "" || c.ClusterID == "" || own == c.ClusterID {
		return nil
	}
	return &kindError{ErrRefused, fmt.Sprintf("this host belongs to the cluster %s, but the cluster-id setting names %s; to join that one use "+
		"lockfs join --reset or lockfs mount --reset; to keep the current one, for example after a restore, remove the setting", own, c.ClusterID)}
}
