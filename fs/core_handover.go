package fs

import (
	"context"
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/fs/internal/alias"
)

// pauseOwnCalls pauses the daemon's system calls on its own mount, and waits for those in progress.
func (m *core) pauseOwnCalls(ctx context.Context) error {
	if m.emitter != nil {
		if err := m.emitter.Pause(ctx); err != nil {
			return err
		}
	}
	if err := m.staleSizes.Gate.Pause(ctx); err != nil {
		return fmt.Errorf("the kernel has not accepted a file's new size: %w", err)
	}
	return nil
}

// exportKernelState adds to a handover what the kernel has been told, and has yet to be told.
func (m *core) exportKernelState(h *Handover) {
	h.LastStaged = m.stagedCount.Load()
	h.StaleSizes = m.staleSizes.Export()
	if m.emitter != nil {
		h.Inotify = m.emitter.Export()
	}
}

// importKernelState restores what the kernel has been told.
func (m *core) importKernelState(h *Handover) {
	m.kernelCache.AssumeAllCached(maxCacheTime)
	// This call tells the invalidation queue how long the previous daemon's replies may stay
	// cached.
	m.cacheTime()
	m.stagedCount.Store(h.LastStaged)
}

// importPendingUpdates restores what the kernel has yet to be told. It must follow the import of
// the open files.
func (m *core) importPendingUpdates(h *Handover) {
	for _, node := range h.StaleSizes {
		m.staleSizes.Add(node, func() bool { return m.openNodes.IsOpen(m.inoOf(node)) })
	}
	if m.emitter != nil {
		m.emitter.Import(h.Inotify)
	}
}

// exportAliases adds the mount's alias nodes and their names to h.
func (m *core) exportAliases(h *Handover) {
	h.LastAlias = m.aliases.Each(func(id uint64, a aliasNode, lookups uint64) {
		x := exportAlias(a)
		x.ID = id
		x.Lookups = lookups
		hasExtendedOption := a.Create || a.TTL != 0 || a.IsForKeys ||
			a.Grace != 0 || a.FeedID != 0 || a.Replace || a.Task != 0 || a.CheckClose || a.Slots != 0 ||
			a.MemberID != 0 || a.Kind == alias.Follow
		switch {
		case a.Held:
			h.HeldAliases = append(h.HeldAliases, x)
		case hasExtendedOption:
			h.ExtendedAliases = append(h.ExtendedAliases, x)
		default:
			h.Aliases = append(h.Aliases, x)
		}
	})
	h.AliasNames = m.aliases.ExportNames()
}

func (m *core) importAliases(h *Handover) {
	for _, x := range slices.Concat(h.Aliases, h.ExtendedAliases) {
		m.aliases.Restore(x.ID, importAlias(x), x.Lookups)
	}
	for _, x := range h.HeldAliases {
		a := importAlias(x)
		a.Held = true
		m.aliases.Restore(x.ID, a, x.Lookups)
	}
	m.aliases.ImportNames(h.AliasNames)
	m.aliases.RestoreCounter(h.LastAlias)
}
