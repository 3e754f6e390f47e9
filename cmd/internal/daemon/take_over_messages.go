package daemon

import (
	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/fence"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/quota"
)

// The next run of a daemon takes over by these messages on the socket in the data directory:
//
//	next run                                              running daemon
//	request{takeOver}                                 ──►
//	                                                  ◄── takeOverAnswer, then the state in parts
//	takeOverReport (has the state)                    ──►
//	                                                      all mounts and the host are suspended
//	                                                  ◄── handover, with the devices of the mounts
//	takeOverReport (everything is prepared)           ──►
//	                                                  ◄── decision: from here on the next run serves
//
// Until it has the decision, the next run answers no request, proposes nothing and changes nothing.
// The decision is the last act of the running daemon. If the connection ends before the decision,
// the running daemon goes on and the next run ends. So exactly one of the two serves the mounts.

// handoverFormat is the format of these messages, and of everything in them. Both sides use the
// highest that both know. Fields may be added within a format, since encoding/gob ignores those
// that the other side does not know.
const handoverFormat = 2

// takeOverRequest describes the next run.
type takeOverRequest struct {
	Version string
	Format  uint32 // highest handoverFormat
	Level   uint32 // highest format level of the log
	Mounts  []mountName

	Instance      string // see Options
	FeedsWatchdog bool   // it tells the service manager that it is alive
}

// mountName names a mount of a daemon.
type mountName struct{ View, Dir string }

func (m mountName) String() string { return m.View + ":" + m.Dir }

// mountNames returns the mounts of the options.
func mountNames(o *settings.Options) (list []mountName) {
	for _, m := range o.Mounts {
		list = append(list, mountName{m.View.String(), m.Dir})
	}
	return list
}

// takeOverAnswer accepts or refuses the next run.
type takeOverAnswer struct {
	Refused string // why; empty: accepted
	Do      string // what the user can do

	TryAgain   bool // it was refused for this moment only
	Superseded bool // the instance has handed over to the running daemon before

	Format  uint32 // of all that follows
	Version string
	Name    string // of the host
	Host    string // ID of the host
	Cluster string // ID of its cluster; empty before version 0.4
	Secrets string // fingerprints of its secrets
}

// statePart is a part of a snapshot of the state. The last part has no data.
type statePart struct {
	Data   []byte
	Failed string // why no more parts come
}

// takeOverReport says whether the next run could use what it has just received.
type takeOverReport struct{ Failed string }

// handover is all that the next run needs beside the state that was sent before. The devices of the
// mounts come with it, in the order of Mounts. Its long lists follow it: see take_over_lists.go.
type handover struct {
	Failed  string          // why there is none; the running daemon goes on
	Entries []cluster.Entry // since the state that was sent
	// the whole state instead, if these entries are no longer in the log
	State       []byte
	Host        lockd.Handover
	Mounts      []fs.Handover
	Fence       fence.Handover
	PausedSince int64 // CLOCK_BOOTTIME
	Former      []string

	MemoryLimit   quota.Limit    // of client memory
	Memory        map[uint32]int // in use, by user; nil before version 0.4
	RemovedValues map[uint32]int // the client memory for removed files, by user
}

// decision makes the next run the one that serves.
type decision struct{ Serve bool }

// reloadRequest asks the daemon to start the installed program, which takes over.
type reloadRequest struct{}

// reloadAnswer is the result of a reload.
type reloadAnswer struct {
	Failed string
	Code   int // exit code of the program that failed
	Text   string
}
