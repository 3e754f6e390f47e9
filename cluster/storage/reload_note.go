package storage

import (
	"encoding/json"
	"io"

	"github.com/hashicorp/raft"
)

// A reloadNote tells the next daemon process that the previous one closed the directory cleanly,
// with everything in it durable. It takes the place of MarkStopped and SaveAppliedMark, which need
// several syncs, because a host does not renew its session while it reloads.
//
// The note is the text of the lock file, and is never synced. Only a daemon that has received a
// handover reads it, so the machine cannot have lost power since it was written. Open erases it
// before it changes anything else. Any other daemon, including one that does not know about notes,
// opens the directory as it would after a crash.
type reloadNote struct {
	LogEnd  *cleanStop  `json:"log-end"` // nil if the log is empty or in memory
	Applied AppliedMark `json:"applied"` // zero if unknown
}

// LeaveReloadNote lets the daemon that takes over open the directory without a sync. applied is the
// index of the last entry that this host has applied. Nothing may be written afterwards. It does
// nothing if a failed write has left something to repair.
func (d *Directory) LeaveReloadNote(applied uint64) error {
	if d.Log.isBroken() || !d.Store.isDurable.Load() {
		return nil
	}
	note := reloadNote{LogEnd: d.findLogEnd()}
	var entry raft.Log
	if d.IsLogOnDisk() && d.Log.GetLog(applied, &entry) == nil {
		note.Applied = MarkOf(&entry)
	}
	text, err := json.Marshal(note)
	if err != nil {
		return err
	}
	_, err = d.lock.h.WriteAt(text, 0) // it is longer than the PID that it replaces
	return err
}

// readReloadNote returns the note in the lock file, or nil if there is no complete one.
func (l *dirLock) readReloadNote() *reloadNote {
	var note reloadNote
	if json.NewDecoder(io.NewSectionReader(l.h, 0, 1<<10)).Decode(&note) != nil {
		return nil
	}
	return &note
}

// MarkAtStart returns the newest entry that an earlier daemon process is known to have applied.
func (d *Directory) MarkAtStart() AppliedMark { return d.markAtStart }
