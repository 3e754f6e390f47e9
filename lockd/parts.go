// How the parts of a Host are connected. A part never has the Host: it gets the functions of the others that it needs.

package lockd

import (
	"math/rand/v2"

	"github.com/lockfs/lockfs/lockd/internal/table"
)

// connectParts makes the parts of a new host.
func (h *Host) connectParts(formerWrites *table.WriteCounts) {
	h.session = session{
		core:         &h.core,
		queueControl: h.proposer.queueControl,
		logLater:     h.notifier.logLater,
		formerWrites: formerWrites,
		run:          uint64(rand.Uint32()|1) << 32,
		opened:       make(chan struct{}),
	}
	h.ticker = ticker{core: &h.core, wake: make(chan struct{}, 1)}
	h.notifier = notifier{
		core:           &h.core,
		table:          h.table,
		sessionID:      h.session.id,
		isOwnSession:   h.isOwnSession,
		committingLock: h.proposer.committingLock,
		remote: remoteNotices{
			core:          &h.core,
			hasSession:    h.proposer.hasSession,
			queueCommand:  h.proposer.queueNotices,
			queueInternal: h.proposer.queueInternal,
		},
	}
	h.recorder = recorder{core: &h.core, lockNotice: h.notifier.lockNotice, callLater: h.notifier.callLater}
	h.proposer = proposer{
		core:               &h.core,
		sessionID:          h.session.id,
		flushNotices:       h.notifier.remote.flush,
		flushDueNotices:    h.notifier.remote.flushDue,
		holdUntilApplied:   h.holdUntilApplied,
		requireLoggedGrant: func(l *Lock) { h.table.RequireLoggedGrant(&l.t) },
		wake:               make(chan struct{}, 1),
	}
	h.reporter = reporter{
		core:          &h.core,
		table:         h.table,
		sessionID:     h.session.id,
		tickFast:      h.ticker.tickFast,
		queueInternal: h.proposer.queueInternal,
		isAnswered:    h.proposer.isAnswered,
		delays:        delayBudget{byUser: make(map[uint32]int)},
		openFiles:     h.openFiles,
		wake:          make(chan struct{}, 1),
		waitsByID:     make(map[uint64]*waitReport),
		byRequester:   make(locksByProcess),
		byOpener:      make(locksByProcess),
		byOtherFile:   make(locksByFile),
	}
	h.threads = threads{core: &h.core, waits: make(map[uint32]int)}
	h.ranges = rangeLocks{
		core:           &h.core,
		sessionID:      h.session.id,
		currentID:      h.Session,
		execute:        h.proposer.execute,
		queueInternal:  h.proposer.queueInternal,
		removeAwaiting: h.proposer.removeAwaiting,
		hasPending:     h.proposer.hasPending,
		beginWait:      h.threads.beginWait,
		endWait:        h.threads.endWait,
		beginReport:    h.reporter.beginWait,
		endReport:      h.reporter.endWait,
		takeFormerWait: h.takeFormerWait,
		resumeReport:   h.reporter.resumeReport,
		tickFast:       h.ticker.tickFast,
		waits:          make(map[uint64]*rangeWait),
	}
	h.deadlocks = deadlocks{
		lookTurn:       make(chan struct{}, 1),
		core:           &h.core,
		table:          h.table,
		threads:        &h.threads,
		sessionID:      h.session.id,
		queueInternal:  h.proposer.queueInternal,
		findReport:     h.reporter.find,
		reportNow:      h.reportNow,
		withdrawLock:   h.withdrawLock,
		notifyListener: h.notifier.notifyListener,
		publish:        h.notifier.publish,
		logLater:       h.notifier.logLater,
		suspicions:     make(map[uint64]chan struct{}),
	}
}
