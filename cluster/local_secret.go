package cluster

import (
	"errors"
	"os"

	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// prepareLocalSecret returns the secret that this host's peers must be able to read, and makes it if
// necessary. The result is empty if the host has TLS or admits anyone.
//
// It is also empty for a host that has formed a cluster without one, because the other members may
// run 0.13, which cannot give the proof. The operator then opts in by creating the file.
func (c Config) prepareLocalSecret(dir *storage.LockedDirectory) wire.LocalSecret {
	if !c.OwnUserOnly {
		return wire.LocalSecret{}
	}
	value, err := storage.ReadLocalSecret(dir.Path)
	if err == nil {
		return wire.LocalSecret{Dir: dir.Path, Value: value}
	}

	if errors.Is(err, os.ErrNotExist) && c.hasOtherMembers(dir) {
		c.Logger.Warn("this host has no local secret, so a container on this machine's network can join the cluster; "+
			"once no host runs 0.13, create this file with touch(1) and reload the daemon", "file", storage.LocalSecretPath(dir.Path))
		return wire.LocalSecret{}
	}

	// A full disk must not fail a reload, and a secret that nobody can read is safe.
	value, err = dir.MakeLocalSecret()
	if err != nil {
		c.Logger.Warn("cannot store the local secret, so no other host can connect to this one; fix that and reload the daemon", "err", err)
	}
	return wire.LocalSecret{Dir: dir.Path, Value: value}
}

// hasOtherMembers reports whether this host shares its cluster with others, as far as it knows.
func (c Config) hasOtherMembers(dir *storage.LockedDirectory) bool {
	if c.Handover != nil {
		return c.Handover.State.View().HostCount() > 1
	}
	if dir.Contents.Identity.Stage() != storage.Member {
		return false
	}
	_, others := storage.ReadMembership(dir.Path)
	return len(others) > 0 || dir.Contents.InMemory() // only a nonvoter keeps its log in memory
}

// storedLocalSecret is like prepareLocalSecret for a check that must change nothing. The result is
// empty if the data directory has no secret yet.
func (c Config) storedLocalSecret() wire.LocalSecret {
	value, err := storage.ReadLocalSecret(c.Dir)
	if err != nil || !c.OwnUserOnly {
		return wire.LocalSecret{}
	}
	return wire.LocalSecret{Dir: c.Dir, Value: value}
}
