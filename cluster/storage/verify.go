package storage

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/lockfs/lockfs/lockd/state"
)

// Contents holds the verified contents of a data directory.
type Contents struct {
	Identity Identity
	Mounts   json.RawMessage // see Directory.SaveMounts; nil: none were recorded
	Roots    []string        // addresses of the other hosts in raft's configuration
	Peers    []string        // gossip addresses of the other hosts
	Snapshot *Snapshot       // the newest one; nil: there is none
	Last     uint64          // index of the last log entry; 0 if there is none
	Obsolete bool            // a snapshot has replaced the log, but a crash prevented its deletion

	handedOverState   *state.View  // see LockOptions.HandedOverState
	cleanStop         *cleanStop   // set if the previous daemon shut down cleanly
	reloadNote        *reloadNote  // set if the previous daemon left one for this reload
	logLocation       *logLocation // nil: not recorded
	installedSnapshot installedSnapshot
	appliedMark       AppliedMark
	list              types.PersistentState
	values            map[string][]byte // lockfs.db's values, keyed by "bucket/key"
	configuration     []byte            // data of the last configuration entry after the snapshot, or nil

	first    uint64 // index of the first log entry; 0 if there is none
	lastTerm uint64
	// snapTerm is the term of the log entry at the snapshot's index, or 0 if the log lacks that
	// entry.
	snapTerm uint64
	entries  uint64 // number of entries after the snapshot
	bytes    int64  // total size of those entries
}

// Verify reads and verifies an entire data directory without modifying it. Its errors explain what
// is wrong and how to fix it.
func Verify(dir string) (*Contents, error) { return verify(dir, nil, nil) }

// VerifyInUse checks a data directory before a reload, while the old daemon is still using it.
//
// A file that changes while it is being read can look corrupt, but in a different way each time.
// VerifyInUse therefore retries, and fails only if it gets the same error several times in a row.
//
// The view is the old daemon's state. If it is at least as recent as the latest snapshot on disk,
// VerifyInUse checks only that snapshot's metadata, and so misses any corruption in its data.
func VerifyInUse(dir string, view *state.View) error {
	const attempts, repeats = 10, 3
	last, count := "", 0
	for range attempts {
		_, err := verify(dir, view, nil)
		if err == nil {
			return nil
		}
		if err.Error() != last {
			last, count = err.Error(), 0
		}
		count++
		if count == repeats {
			return err
		}
		time.Sleep(changeTime)
	}
	return nil
}

// changeTime is long enough for a daemon to finish an update that spans several files.
const changeTime = 200 * time.Millisecond

// verify checks a data directory and returns its contents.
//
// During a reload, the caller passes the previous daemon's state; otherwise it passes nil. A reload
// pauses lock requests, so it saves time by skipping the snapshot and log that the previous daemon
// was using. Their checksums are still verified whenever they are read. note is the one that
// the previous daemon left for this reload, or nil.
func verify(dir string, continued *state.View, note *reloadNote) (*Contents, error) {
	c := &Contents{values: map[string][]byte{}, handedOverState: continued, reloadNote: note}
	if note != nil {
		c.cleanStop = note.LogEnd
	}
	for _, step := range []struct {
		name, advice string
		check        func(path string) error
	}{
		{storeName, damageAdvice, c.readStore},
		{snapsName, damageAdvice, c.readSnapshots},
		{logName, "check the disk; " + damageAdvice, c.readLog},
	} {
		if err := step.check(filepath.Join(dir, step.name)); err != nil {
			if v := (*versionError)(nil); errors.As(err, &v) {
				return nil, v
			}
			text := strings.ReplaceAll(err.Error(), dir+string(filepath.Separator), "")
			return nil, &damageError{text + "; nothing was changed: " + step.advice, err}
		}
	}
	return c, nil
}

// damageAdvice tells the operator how to recover from corruption. Restoring an older copy of the
// directory is unsafe, because it lacks votes and entries that this host has since acknowledged.
const damageAdvice = "remove this host with lockfs leave NAME on another one, then run lockfs join --reset here; " +
	"if there is no other host, create a new cluster from a snapshot (lockfs snapshot restore); " +
	"do not put an older copy of the directory in its place"

// maxStoreBytes is the size above which lockfs.db is considered corrupt.
const maxStoreBytes = 64 << 20

func (c *Contents) readStore(path string) error {
	fi, err := os.Stat(path)
	if err != nil {
		return err
	}
	if fi.Size() > maxStoreBytes {
		return fmt.Errorf("%s is damaged: it has %d bytes", path, fi.Size())
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	err = checkPages(b, func(bucket string, key, sealed []byte) error {
		value, err := unseal(bucket, string(key), sealed)
		if err != nil {
			return fmt.Errorf("%s/%s: %w", bucket, key, err)
		}
		c.values[bucket+"/"+string(key)] = append([]byte{}, value...)
		return nil
	})
	if err != nil {
		return fmt.Errorf("%s is damaged: %w", path, err)
	}

	for name, to := range map[string]any{
		bucketIdentity + "/" + keyIdentity: &c.Identity,
		bucketLog + "/" + keySegments:      &c.list,
		bucketLog + "/" + keyLogLocation:   &c.logLocation,
		bucketLog + "/" + keyInstalled:     &c.installedSnapshot,
		bucketLog + "/" + keyApplied:       &c.appliedMark,
		bucketDaemon + "/" + keyMounts:     &c.Mounts,
		bucketDaemon + "/" + keyPeers:      &c.Peers,
		bucketDaemon + "/" + keyRoots:      &c.Roots,
		bucketDaemon + "/" + keyStopped:    &c.cleanStop,
	} {
		b, ok := c.values[name]
		if !ok {
			continue
		}
		if err := json.Unmarshal(b, to); err != nil {
			return fmt.Errorf("%s is damaged: %s: %w", path, name, err)
		}
	}

	switch id := c.Identity; {
	case id.Format > state.NewestLevel:
		return &versionError{fmt.Sprintf("%s is of format %d and this program knows formats up to %d only: run the version of lockfs "+
			"that wrote it, or a newer one", path, id.Format, state.NewestLevel)}
	case !id.isComplete():
		return fmt.Errorf("%s is damaged: it has no identity", path)
	}
	return nil
}

func (c *Contents) readSnapshots(dir string) error {
	var err error
	c.Snapshot, err = newestSnapshot(dir, c.handedOverState)
	if errors.Is(err, fs.ErrNotExist) && !c.Identity.Founded {
		return nil
	}
	return err
}

// readLog verifies every segment listed in lockfs.db, and checks that the log and snapshot together
// cover all entries.
func (c *Contents) readLog(dir string) error {
	// In a reload after a clean stop, trust the recorded end of the log instead of scanning it.
	if c.handedOverState != nil && c.cleanStop != nil {
		c.Last, c.entries = c.cleanStop.Index, c.cleanStop.Index
		if c.Snapshot != nil {
			c.entries -= min(c.entries, c.Snapshot.Index)
		}
		return nil
	}

	if _, err := os.Stat(dir); err != nil && (c.Identity.Founded || !errors.Is(err, fs.ErrNotExist)) {
		return err
	}
	if len(c.list.Segments) == 0 && c.Identity.Founded && !c.wasInstalled() {
		return fmt.Errorf("%s lists no segments of the log", storeName)
	}
	if err := c.readSegments(dir); err != nil {
		return err
	}
	if err := c.checkUnlistedFiles(dir); err != nil {
		return err
	}

	if c.InMemory() { // any entries on disk are from an interrupted move to disk
		c.ignoreLog()
		return nil
	}
	if err := c.checkContinuity(); err != nil {
		return err
	}
	if c.Obsolete {
		c.ignoreLog()
	}
	return nil
}

// ignoreLog treats the log on disk as empty.
func (c *Contents) ignoreLog() {
	c.first = 0
	c.Last = 0
	c.lastTerm = 0
	c.entries = 0
	c.bytes = 0
	c.configuration = nil
}

// Voters returns the voters in the newest Raft configuration that the directory has.
func (c *Contents) Voters() (voters []raft.ServerID) {
	var servers []raft.Server
	switch {
	case c.configuration != nil:
		servers = raft.DecodeConfiguration(c.configuration).Servers
	case c.Snapshot != nil:
		servers = c.Snapshot.Configuration.Servers
	}
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s.ID)
		}
	}
	return voters
}

// wasInstalled reports whether the latest snapshot came from the leader or a restore, and so
// replaced this host's log.
func (c *Contents) wasInstalled() bool {
	return c.Snapshot != nil && c.installedSnapshot == installedSnapshot{c.Snapshot.Index, c.Snapshot.Term}
}

// InMemory reports whether the previous daemon kept its log in memory, in which case the log is
// gone.
func (c *Contents) InMemory() bool { return c.logLocation != nil && c.logLocation.Memory }

// readSegments verifies every listed segment, and checks that there are no gaps between them.
func (c *Contents) readSegments(dir string) error {
	for i, info := range c.list.Segments {
		path := filepath.Join(dir, segment.FileName(info))
		if i > 0 && info.BaseIndex != c.Last+1 {
			return fmt.Errorf("the log has a gap: entries %d to %d are in no segment", c.Last+1, info.BaseIndex-1)
		}
		if err := c.readSegment(path, info, i == len(c.list.Segments)-1); err != nil {
			return fmt.Errorf("%s is damaged: %w", path, err)
		}
	}
	return nil
}

// readSegment verifies one segment. The tail argument is true for the log's last segment.
func (c *Contents) readSegment(path string, info types.SegmentInfo, tail bool) error {
	if info.Codec != codecID {
		return &versionError{fmt.Sprintf("%s is laid out in a way that this program does not know (%#x): run the version "+
			"of lockfs that wrote it, or a newer one", path, info.Codec)}
	}

	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if len(b) < int(info.SizeLimit) {
		return fmt.Errorf("it has %d bytes and was made with %d: it was truncated", len(b), info.SizeLimit)
	}
	sealed := !info.SealTime.IsZero()
	if sealed == tail {
		return fmt.Errorf("%s is inconsistent about which segment is the last", storeName)
	}

	after := uint64(0)
	if c.Snapshot != nil {
		after = c.Snapshot.Index
	}
	_, err = scanSegment(b, info, func(l *raft.Log) error {
		if sealed && l.Index > info.MaxIndex {
			return nil // truncated from the log
		}
		if l.Term < c.lastTerm {
			return fmt.Errorf("entry %d: its term %d is older than that of the entry before (%d)", l.Index, l.Term, c.lastTerm)
		}
		c.lastTerm, c.Last = l.Term, l.Index
		if c.first == 0 && l.Index >= info.MinIndex {
			c.first = l.Index
		}
		if l.Index == after {
			c.snapTerm = l.Term
		}
		if l.Index > after {
			c.entries++
			c.bytes += entryBytes(l)
			if l.Type == raft.LogConfiguration {
				c.configuration = bytes.Clone(l.Data)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	if c.Last < info.BaseIndex { // no entries
		c.Last = info.BaseIndex - 1
	}
	return nil
}

// checkUnlistedFiles checks the log's segment files that lockfs.db does not list, because raft-wal
// will delete them. Such a file is harmless if it was merely left behind by a crash. But if
// lockfs.db is an outdated copy, the file may contain entries that must not be lost.
func (c *Contents) checkUnlistedFiles(dir string) error {
	list, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	listed := map[string]bool{reserveName: true}
	for _, s := range c.list.Segments {
		listed[segment.FileName(s)] = true
	}

	for _, e := range list {
		if listed[e.Name()] {
			continue
		}
		path := filepath.Join(dir, e.Name())
		var base, id uint64
		n, err := fmt.Sscanf(e.Name(), "%020d-%016x.wal", &base, &id)
		if n != 2 || err != nil || !strings.HasSuffix(e.Name(), ".wal") {
			return fmt.Errorf("%s does not belong to the log; move it away", path)
		}

		if id < c.list.NextSegmentID {
			continue // already dropped from the log
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if id > c.list.NextSegmentID || !isZero(b) {
			return fmt.Errorf("%s is newer than %s, which seems to be an older copy", path, storeName)
		}
	}
	return nil
}

// checkContinuity returns an error if entries are missing between the snapshot and the log, or from
// the end of the log. It sets c.Obsolete if an installed snapshot supersedes the log.
func (c *Contents) checkContinuity() error {
	snap := uint64(0)
	if c.Snapshot != nil {
		snap = c.Snapshot.Index
	}
	logStartsInSnapshot := c.first != 0 && c.first <= snap
	switch {
	case !c.Identity.Founded && !c.Identity.Joined:
		if c.Snapshot != nil || c.Last > 1 {
			return fmt.Errorf("%s says that the cluster was never created, but there is a log", storeName)
		}
	case c.first == 0 && snap == 0 && !c.Identity.Founded:
		// The host has joined, but has not received any entries yet.
	case c.first == 0 && snap == 0:
		return fmt.Errorf("%s has no entries and there is no snapshot: what was stored is gone", logName)
	case c.first > snap+1:
		return fmt.Errorf("a snapshot is missing: the log starts at entry %d, but the latest snapshot ends at entry %d", c.first, snap)
	case c.wasInstalled() && logStartsInSnapshot && c.snapTerm != c.Snapshot.Term:
		c.Obsolete = true
	case c.first != 0 && c.Last < snap:
		return fmt.Errorf("the end of the log is missing: it ends at entry %d, but the snapshot ends at entry %d", c.Last, snap)
	}

	if c.lastTerm > 0 && c.Identity.Founded && !c.hasReachedTerm(c.lastTerm) {
		return fmt.Errorf("%s is older than the log: it does not know term %d", storeName, c.lastTerm)
	}
	if c.cleanStop != nil && (c.cleanStop.Index != c.Last && c.first != 0) {
		return fmt.Errorf("the end of the log is missing: it ends at entry %d, but ended at entry %d when lockfs was stopped",
			c.Last, c.cleanStop.Index)
	}
	return nil
}

// hasReachedTerm reports whether lockfs.db records the given term or a later one.
func (c *Contents) hasReachedTerm(term uint64) bool {
	stored, ok := c.values[bucketRaft+"/"+keyCurrentTerm]
	return ok && len(stored) == 8 && binary.LittleEndian.Uint64(stored) >= term
}
