package permissions

import (
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/queue"
)

// An operation is an action on a mount, together with the roles that may perform it.
type operation struct {
	name    string
	allowed string // one character per entry in roles: y if allowed, - if denied
	views   string // space-separated views that support the operation
	effect  effect
	prepare func(*attempt) // optional setup, run as root
	run     step
}

// effect says whether an operation modifies the file system, in which case a read-only mount must
// refuse it.
type effect bool

const (
	keeps   effect = false
	changes effect = true
)

// Common values of operation.allowed. The columns are: owner, writer, neighbour (a writer in a
// sticky directory), reader, barred reader (may read but not lock), stranger (no permissions on the
// file) and outsider (may not search the directory).
const (
	nobody       = "-------"
	owner        = "y------"
	dirWriters   = "yy-----"
	writers      = "yyy----"
	lockers      = "yyyy---"
	readers      = "yyyyy--"
	allButHidden = "yyyyyy-"
)

// Common values of operation.views, which lists the mount views that support an operation.
const (
	all        = "lock posix dlmfs"
	notDlmfs   = "lock posix"
	aliasViews = "lock dlmfs"
)

const read, write, readWrite = unix.O_RDONLY, unix.O_WRONLY, unix.O_RDWR

var operations = []operation{
	// Locks of a file.
	{"open to read", readers, notDlmfs, keeps, nil, open("job", read, readValue)},
	{"open to read, which takes PR", lockers, "dlmfs", keeps, nil, open("job", read, readValue)},
	{"open to write", writers, all, changes, nil, open("job", readWrite)},
	{"alias for NL", lockers, aliasViews, keeps, nil, open("job@nl", read)},
	{"alias for PR", lockers, aliasViews, keeps, nil, open("job@pr", read)},
	{"alias for CW", writers, aliasViews, keeps, nil, open("job@cw", read)},
	{"alias for EX", writers, aliasViews, keeps, nil, open("job@ex,async", read)},
	{"flock, shared", lockers, all, keeps, nil, open("job", read, flock(unix.LOCK_SH))},
	{"flock, exclusive", writers, aliasViews, keeps, nil, open("job", read, flock(unix.LOCK_EX))},
	{"flock, exclusive, as on a disk", lockers, "posix", keeps, nil, open("job", read, flock(unix.LOCK_EX))},
	{"ioctl for PR", lockers, notDlmfs, keeps, nil, open("job", read, request(queue.PR, 0))},
	{"ioctl for PW", writers, notDlmfs, keeps, nil, open("job", read, request(queue.PW, 0))},
	{"ioctl for PR or else CW", writers, notDlmfs, keeps, nil, open("job", read, request(queue.PR, ioc.AltCW))},
	{"conversion to EX", writers, aliasViews, keeps, nil, open("job@pr", read, convert(queue.EX, 0))},
	{"range to read", lockers, notDlmfs, keeps, nil, open("job", read, lockRange(unix.F_RDLCK))},
	{"range to write, by an alias", writers, aliasViews, changes, nil, open("job@nl", readWrite, lockRange(unix.F_WRLCK))},
	{"run -s", lockers, all, keeps, nil, command("run", "-s", "./job", "true")},
	{"run", writers, aliasViews, keeps, nil, command("run", "./job", "true")},
	{"run, as flock on a disk", lockers, "posix", keeps, nil, command("run", "./job", "true")},

	// Aliases that create their file.
	{"create for PR, of an existing file", lockers, aliasViews, keeps, nil, open("job@pr,create", read)},
	{"create for EX, of an existing file", writers, aliasViews, keeps, nil, open("job@ex,create", read)},
	{"create for NL", writers, aliasViews, changes, nil, open("new@nl,create", read)},
	{"create for EX, and write", writers, aliasViews, changes, nil, open("new@ex,create", readWrite, writeValue)},
	{"create a key that keeps its file, and write", writers, "lock", changes, nil, open("new@ex,create,keep", readWrite, writeValue)},
	{"create, of a file made since the lookup", writers, "lock", keeps, lookUpBeforeJobExists, reopenFirst},
	{"create despite a real file of that name", "--y----", "lock", changes, giveFile("new@nl,create"), findsAlias("new@nl,create")},
	{"get an attribute by an alias with create", readers, aliasViews, keeps, nil, getXattr("job@pr,create")},
	{"touch by an alias with create", writers, aliasViews, changes, nil, touch("job@pr,create")},
	{"make a file named as an alias with create", dirWriters, "posix", changes, nil, makeFile("new@ex,create")},

	// Locks of a directory.
	{"directory's alias for CR", lockers, aliasViews, keeps, nil, open("/DIR@cr", read)},
	{"directory's alias for PR", dirWriters, aliasViews, keeps, nil, open("/DIR@pr", read)},
	{"directory's alias for PR, with create", dirWriters, "lock", keeps, nil, open("/DIR@pr,create", read)},
	{"alias of .lock for PR", dirWriters, aliasViews, keeps, nil, open(".lock@pr,async", read)},
	{"open .lock to read, which takes PR", dirWriters, "dlmfs", keeps, nil, open(".lock", read)},
	{"flock on .lock, shared", dirWriters, "lock", keeps, nil, open(".lock", read, flock(unix.LOCK_SH))},
	{"ioctl for PR on a directory", dirWriters, notDlmfs, keeps, nil, open("", read, request(queue.PR, 0))},
	{"ioctl for CR or else PR on .lock", dirWriters, "lock", keeps, nil, open(".lock", read, request(queue.CR, ioc.AltPR))},
	{"conversion of a directory to PR", dirWriters, aliasViews, keeps, nil, open("/DIR@cr", read, convert(queue.PR, 0))},
	{"run -s on a directory", dirWriters, notDlmfs, keeps, nil, command("run", "-s", "./", "true")},
	{"directory's alias for EX", dirWriters, aliasViews, keeps, nil, open("/DIR@ex", read)},
	{"open .lock to write", dirWriters, aliasViews, changes, nil, open(".lock", write)},
	{"ioctl for EX on .lock", dirWriters, "lock", keeps, nil, open(".lock", read, request(queue.EX, 0))},
	{"flock in tree, shared", dirWriters, "posix", keeps, nil, open("/.lockfs/tree/DIR/.lock", read, flock(unix.LOCK_SH))},
	{"flock in tree, exclusive", dirWriters, "posix", keeps, nil, open("/.lockfs/tree/DIR/.lock", read, flock(unix.LOCK_EX))},

	// Locks that outlive their process.
	{"persistent alias", writers, aliasViews, changes, nil, open("job@pr,persistent", read)},
	{"persistent request", writers, notDlmfs, changes, nil, open("job", read, request(queue.NL, ioc.Persistent))},
	{"persistent conversion", writers, aliasViews, changes, nil, open("job@pr", read, convert(queue.PR, ioc.Persistent))},
	{"persistent lock of a directory", dirWriters, aliasViews, changes, nil, open("/DIR@pr,persistent", read)},
	{"run --persistent on a directory", dirWriters, notDlmfs, changes, nil, command("run", "-s", "--persistent", "./", "true")},
	{"adopt by an alias", dirWriters, aliasViews, changes, leaveLock, open("job@pr,adopt", read)},
	{"adopt by ioctl", dirWriters, notDlmfs, changes, leaveLock, open("job", read, request(queue.PR, ioc.Adopt))},
	{"revoke by rm", owner, all, changes, leaveLock, removeHeldEntry},
	{"revoke", owner, "lock", changes, leaveLock, command("revoke", "./job")},

	// Values.
	{"write", writers, all, changes, nil, open("job", write, writeValue)},
	{"write by an alias", writers, aliasViews, changes, nil, open("job@pr", readWrite, flock(unix.LOCK_EX), writeValue)},
	{"write under one's own lock", writers, aliasViews, changes, nil, writeUnderOwnLock},
	{"write under a shared lock", nobody, aliasViews, changes, nil, writeUnderSharedLock},
	{"write under a lock that root opened", writers, "lock", changes, nil, writeUnderRootsLock},
	{"truncate by an alias", writers, "lock", changes, nil, open("job@nl", readWrite, flock(unix.LOCK_EX), truncate)},
	{"read by an alias", lockers, aliasViews, keeps, nil, open("job@cr", read, readValue)},
	{"read by ioctl", readers, notDlmfs, keeps, nil, open("job", read, getValue)},
	{"write by ioctl", writers, "posix", changes, nil, open("job", read, setValue)},
	{"invalidate", writers, "posix", changes, nil, open("job", read, flock(unix.LOCK_EX), ioc.Invalidate)},
	{"commit", writers, notDlmfs, changes, nil, command("commit", "./", "job=new")},

	// Changing the value clears the set-user-ID and set-group-ID bits.
	{"set-ID: write", writers, all, changes, addSetID, dropsSetID(open("job", write, writeValue))},
	{"set-ID: write by an alias", writers, "lock", changes, addSetID, dropsSetID(open("job@ex", write, writeValue))},
	{"set-ID: write under one's own lock", writers, "lock", changes, addSetID, dropsSetID(writeUnderOwnLock)},
	{"set-ID: O_TRUNC", writers, notDlmfs, changes, addSetID, dropsSetID(open("job", write|unix.O_TRUNC))},
	{"set-ID: ftruncate", writers, notDlmfs, changes, addSetID, dropsSetID(open("job", write, truncate))},
	{"set-ID: ftruncate by an alias", writers, "lock", changes, addSetID, dropsSetID(open("job@ex", write, truncate))},
	{"set-ID: truncate", writers, "posix", changes, addSetID, dropsSetID(truncatePath)},
	{"set-ID: ioctl", writers, notDlmfs, changes, addSetID, dropsSetID(open("job", write, setValue))},
	{"set-ID: commit", writers, "lock", changes, addSetID, dropsSetID(command("commit", "./", "job=new"))},
	{"set-ID: chmod for a foreign group", owner, notDlmfs, changes, giveForeignGroup, dropsSetID(chmod("job"))},
	{"set-ID: new file of a foreign group", dirWriters, notDlmfs, changes, giveForeignGroup, dropsSetID(makeJobAgain)},

	// Attributes.
	{"chmod", owner, all, changes, nil, chmod("job")},
	{"chmod by an alias", nobody, aliasViews, changes, nil, chmod("job@pr")},
	{"touch", writers, all, changes, nil, touch("job")},
	{"touch by an alias", writers, aliasViews, changes, nil, touch("job@pr")},
	{"touch by the alias for events", writers, aliasViews, changes, nil, touch("job@events")},
	{"touch a directory by an alias", dirWriters, aliasViews, changes, nil, touch("/DIR@pr")},
	{"get an attribute", readers, all, keeps, nil, getXattr("job")},
	{"get an attribute by an alias", readers, aliasViews, keeps, nil, getXattr("job@pr")},
	{"get an attribute without read permission", nobody, aliasViews, keeps, forbidReading, getXattr("job@ex")},
	{"list attributes", allButHidden, all, keeps, nil, listXattrs},
	{"set an attribute", writers, all, changes, nil, setXattr("job", "user.new")},
	{"set an attribute by an alias", writers, aliasViews, changes, nil, setXattr("job@pr", "user.new")},
	{"remove an attribute by an alias", writers, aliasViews, changes, nil, removeXattr("job@token")},
	{"set an attribute of a directory", dirWriters, all, changes, nil, setXattr("", "user.new")},
	{"set an attribute by .lock", dirWriters, aliasViews, changes, nil, setXattr(".lock", "user.new")},
	{"record the outcome of a job", writers, all, changes, nil, setXattr("job", job.Attribute)},
	{"let readers lock", owner, all, changes, nil, setXattr("job", "user.lockfs.readerlocks")},

	// Names.
	{"make a file", writers, all, changes, nil, makeFile("new")},
	{"remove a file", dirWriters, all, changes, nil, remove("job")},
	{"rename a file", dirWriters, notDlmfs, changes, nil, rename("job", "new")},
	{"link a file", dirWriters, "posix", changes, nil, link("job", "new")},
	{"link a file of the user", writers, "posix", changes, giveFile("mine"), link("mine", "new")},
	{"link a file that others may only read", owner, "posix", changes, forbidWriting, link("job", "new")},
	{"link a set-ID file", owner, "posix", changes, addSetID, link("job", "new")},
	{"link a file as an alias", dirWriters, "posix", changes, giveFile("mine"), link("mine", "job@ex")},
	{"link the lock file of a directory", nobody, "posix", changes, nil, link("/.lockfs/tree/DIR/.lock", "new")},
	{"link in another view", nobody, aliasViews, changes, nil, link("job", "new")},
	{"remove a further name", dirWriters, notDlmfs, changes, addLinks, remove("hard")},
	{"open a further name to write", writers, all, changes, addLinks, open("hard", readWrite)},
	{"make a symbolic link", writers, "posix", changes, nil, symlink("new")},
	{"make a symbolic link named as an alias", dirWriters, "posix", changes, nil, symlink("job@ex")},
	{"make a symbolic link in another view", nobody, aliasViews, changes, nil, symlink("new")},
	{"read a symbolic link", allButHidden, "posix", keeps, addLinks, readLink},
	{"open through a symbolic link to write", writers, "posix", changes, addLinks, open("soft", readWrite)},
	{"make a file named as an alias", dirWriters, "posix", changes, nil, makeFile("job@ex")},
	{"make a file named as the alias of no file", writers, "posix", changes, nil, makeFile("site@nl")},
	{"rename a file to an alias", dirWriters, "posix", changes, giveFile("mine"), rename("mine", "job@ex")},
	{"replace an alias by an older file", "yy-yyy-", "lock", keeps, giveFile("job@nl"), findsNoAlias("job@nl")},

	// Visibility of names and locks.
	{"list a directory", readers, notDlmfs, keeps, nil, list("", "job")},
	{"list held", allButHidden, all, keeps, leaveLock, list("/.lockfs/held/DIR/job", "PR@")},
	{"list held of a directory", allButHidden, all, keeps, leaveDirLock, list("/.lockfs/held/DIR/.lock", "PR@")},
	{"list tree", allButHidden, "posix", keeps, makeSubdirs, list("/.lockfs/tree/DIR/sub", "inner")},
	{"values of a directory", readers, aliasViews, keeps, makeValue, seesValue(".lock@nl,values")},
	{"values of a directory by its name", readers, aliasViews, keeps, makeValue, seesValue("/DIR@nl,values")},
	{"values of an unreadable file", nobody, aliasViews, keeps, makeValueWith(0o222, 0o777), seesValue(".lock@nl,values")},
	{"values of an unlistable directory", nobody, aliasViews, keeps, makeValueWith(0o666, 0o333), seesValue(".lock@nl,values")},
	{"values of an unsearchable directory", nobody, aliasViews, keeps, makeValueWith(0o666, 0o666), seesValue("/DIR@nl,values")},
	{"events of a file", readers, aliasViews, keeps, nil, seesEvent("job@events")},
	{"open a feed", readers, aliasViews, keeps, nil, open("job@events,feed=1", read)},
	{"events of the tree", readers, all, keeps, nil, seesEvent("/.lockfs/events")},
	{"history", readers, all, keeps, makeHistory, seesHistory},
	{"events of a named file", allButHidden, all, keeps, nil, seesEvent("/.lockfs/held/DIR/job/events")},
	{"history of a directory that was made again", nobody, all, keeps, makeHistoryOfFormerDir, seesHistory},
	{"check a sequencer", allButHidden, all, keeps, nil, checkSequencer("job")},
	{"check the sequencer of no file", allButHidden, all, keeps, nil, checkSequencer("missing")},
	{"list jobs", readers, all, keeps, makeJobRecord, seesJob},
	{"list the runs of a job", readers, all, keeps, makeFailedRun, command("jobs", "--history", "./job")},
	{"print the output of a job", owner, all, keeps, makeFailedRun, command("jobs", "--output", "./job")},
	{"why", allButHidden, "lock", keeps, leaveLock, command("why", "./job")},

	// The daemon.
	{"open control", nobody, all, keeps, nil, open("/.lockfs/control", readWrite)},
	{"open snapshot", nobody, all, keeps, nil, open("/.lockfs/snapshot", read)},
	{"open metrics", nobody, all, keeps, nil, open("/.lockfs/metrics", read)},
}
