// This file wires up the components of a mount. Each one embeds the shared core, and has pointers
// to the other components that it calls.

package fs

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/lockfs/lockfs/fs/internal/follow"
	"github.com/lockfs/lockfs/fs/internal/pages"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
)

// connectParts initializes the components of a new mount and links them to each other.
func (f *FS) connectParts() {
	f.control = f.newControlDir()
	f.connectBasics()
	f.connectSpecialFiles()
	f.connectValues()
	f.connectLocks()
	f.connectNames()
	f.connectOpeners()
}

func (f *FS) connectBasics() {
	f.freshness = freshness{core: f.core}
	f.inspector = lockInspector{core: f.core, control: f.control}
	f.finder = lockFinder{core: f.core}
	f.notices = lockNotices{core: f.core}
	f.rangeOwners = rangeOwners{core: f.core}
	f.sizes = kernelSizes{core: f.core}
	f.dlmfs = dlmfsView{core: f.core}
}

func (f *FS) connectSpecialFiles() {
	f.unlinked = unlinkedFiles{core: f.core}
	f.ephemeral = ephemeralFiles{core: f.core}
	f.staleCalls = staleCalls{core: f.core, ephemeral: &f.ephemeral}
	f.emptyFiles = emptyFiles{core: f.core, unlinked: &f.unlinked}
	f.unreadFiles = unreadFiles{core: f.core, sizes: &f.sizes}
}

func (f *FS) connectValues() {
	f.writer = valueWriter{
		core:        f.core,
		emptyFiles:  &f.emptyFiles,
		ephemeral:   &f.ephemeral,
		rangeOwners: &f.rangeOwners,
		sizes:       &f.sizes,
		unlinked:    &f.unlinked,
	}

	f.mappings = mappings{
		core:        f.core,
		rangeOwners: &f.rangeOwners,
		writer:      &f.writer,
		pages:       pages.Table{Memory: f.host.Memory(), Count: &f.hostMounts.mappedCount, KeepsCopies: f.rules.isWriteThrough},
		warnings:    rate.Sometimes{Interval: time.Minute},
	}

	f.reader = valueReader{
		core:        f.core,
		finder:      &f.finder,
		freshness:   &f.freshness,
		mappings:    &f.mappings,
		sizes:       &f.sizes,
		staleCalls:  &f.staleCalls,
		unreadFiles: &f.unreadFiles,
	}
}

func (f *FS) connectLocks() {
	f.nameRules = nameRules{core: f.core, creators: &f.scratchFiles, inspector: &f.inspector}

	f.locks = fileLocks{
		core:      f.core,
		ephemeral: &f.ephemeral,
		freshness: &f.freshness,
		mappings:  &f.mappings,
		nameRules: &f.nameRules,
		notices:   &f.notices,
		unlinked:  &f.unlinked,
		writer:    &f.writer,
	}

	f.rangeLocks = rangeLocks{
		core:        f.core,
		ephemeral:   &f.ephemeral,
		freshness:   &f.freshness,
		locks:       &f.locks,
		mappings:    &f.mappings,
		rangeOwners: &f.rangeOwners,
		reader:      &f.reader,
		unlinked:    &f.unlinked,
	}

	f.scratchFiles = scratchFiles{
		core:     f.core,
		locks:    &f.locks,
		mappings: &f.mappings,
		writer:   &f.writer,
	}

	f.updater = valueUpdater{core: f.core, nameRules: &f.nameRules, writer: &f.writer}

	f.fence = defaultFence{
		core:         f.core,
		emptyFiles:   &f.emptyFiles,
		notices:      &f.notices,
		rangeOwners:  &f.rangeOwners,
		scratchFiles: &f.scratchFiles,
	}

	f.ioctls = ioctls{
		core:         f.core,
		freshness:    &f.freshness,
		inspector:    &f.inspector,
		locks:        &f.locks,
		notices:      &f.notices,
		reader:       &f.reader,
		scratchFiles: &f.scratchFiles,
		updater:      &f.updater,
		writer:       &f.writer,
	}
}

func (f *FS) connectNames() {
	f.attributes = attributes{
		core:        f.core,
		control:     f.control,
		dlmfs:       &f.dlmfs,
		freshness:   &f.freshness,
		rangeOwners: &f.rangeOwners,
		sizes:       &f.sizes,
		staleCalls:  &f.staleCalls,
		unlinked:    &f.unlinked,
		unreadFiles: &f.unreadFiles,
		writer:      &f.writer,
	}

	f.xattrs = xattrs{
		core:       f.core,
		freshness:  &f.freshness,
		inspector:  &f.inspector,
		staleCalls: &f.staleCalls,
		unlinked:   &f.unlinked,
	}

	f.creator = fileCreator{
		core:       f.core,
		dlmfs:      &f.dlmfs,
		emptyFiles: &f.emptyFiles,
		ephemeral:  &f.ephemeral,
		nameRules:  &f.nameRules,
	}

	f.resolver = nameResolver{
		core:       f.core,
		attributes: &f.attributes,
		control:    f.control,
		creator:    &f.creator,
		dlmfs:      &f.dlmfs,
		ephemeral:  &f.ephemeral,
		freshness:  &f.freshness,
		nameRules:  &f.nameRules,
		staleCalls: &f.staleCalls,
	}

	f.changer = nameChanger{
		core:         f.core,
		attributes:   &f.attributes,
		control:      f.control,
		dlmfs:        &f.dlmfs,
		emptyFiles:   &f.emptyFiles,
		ephemeral:    &f.ephemeral,
		freshness:    &f.freshness,
		nameRules:    &f.nameRules,
		scratchFiles: &f.scratchFiles,
		staleCalls:   &f.staleCalls,
		unlinked:     &f.unlinked,
	}

	f.ownCalls = ownCalls{
		core:        f.core,
		attributes:  &f.attributes,
		control:     f.control,
		dlmfs:       &f.dlmfs,
		nameRules:   &f.nameRules,
		resolver:    &f.resolver,
		unreadFiles: &f.unreadFiles,
	}

	f.access = accessChecker{
		core:       f.core,
		attributes: &f.attributes,
		control:    f.control,
		freshness:  &f.freshness,
	}
}

func (f *FS) connectOpeners() {
	f.handleParts = handleParts{
		core:            f.core,
		backgroundOpens: &f.backgroundOpens,
		emptyFiles:      &f.emptyFiles,
		ephemeral:       &f.ephemeral,
		fence:           &f.fence,
		freshness:       &f.freshness,
		locks:           &f.locks,
		mappings:        &f.mappings,
		notices:         &f.notices,
		rangeLocks:      &f.rangeLocks,
		rangeOwners:     &f.rangeOwners,
		reader:          &f.reader,
		scratchFiles:    &f.scratchFiles,
		sizes:           &f.sizes,
		unlinked:        &f.unlinked,
		unreadFiles:     &f.unreadFiles,
		writer:          &f.writer,
	}

	f.opener = fileOpener{
		core:         f.core,
		creator:      &f.creator,
		emptyFiles:   &f.emptyFiles,
		ephemeral:    &f.ephemeral,
		finder:       &f.finder,
		freshness:    &f.freshness,
		handleParts:  &f.handleParts,
		locks:        &f.locks,
		mappings:     &f.mappings,
		scratchFiles: &f.scratchFiles,
		sizes:        &f.sizes,
		staleCalls:   &f.staleCalls,
		writer:       &f.writer,
		xattrs:       &f.xattrs,
	}

	f.backgroundOpens = backgroundOpens{
		core:        f.core,
		creator:     &f.creator,
		emptyFiles:  &f.emptyFiles,
		ephemeral:   &f.ephemeral,
		handleParts: &f.handleParts,
		notices:     &f.notices,
		opener:      &f.opener,
		writer:      &f.writer,
	}

	f.channels = channels{
		core:            f.core,
		backgroundOpens: &f.backgroundOpens,
		freshness:       &f.freshness,
		locks:           &f.locks,
		notices:         &f.notices,
		writer:          &f.writer,
	}

	f.generated = generatedFiles{
		core:      f.core,
		channels:  &f.channels,
		control:   f.control,
		finder:    &f.finder,
		freshness: &f.freshness,
		inspector: &f.inspector,
		locks:     &f.locks,
		nameRules: &f.nameRules,

		noticeSource: virtualfile.NoticeSource{Host: f.host, Permissions: &f.permissions, Waker: kernelNotifier{f.core}},
		followers:    follow.Source{Host: f.host, Hub: &f.hostMounts.followers, Waker: kernelNotifier{f.core}},
	}

	f.directories = directories{
		core:        f.core,
		control:     f.control,
		dlmfs:       &f.dlmfs,
		ephemeral:   &f.ephemeral,
		freshness:   &f.freshness,
		handleParts: &f.handleParts,
		nameRules:   &f.nameRules,
		staleCalls:  &f.staleCalls,
	}
}
