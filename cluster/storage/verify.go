package storage

import (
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

// Contents is what a data directory holds. All of it is verified.
type Contents struct {
	Identity Identity
	Mounts   json.RawMessage // see Directory.SaveMounts; nil: none were recorded
	Roots    []string        // addresses of the other hosts in raft's configuration
	Peers    []string        // gossip addresses of the other hosts
	Snapshot *Snapshot       // the newest one; nil: there is none
	Last     uint64          // last entry of the log, 0 if there is none
	Obsolete bool            // the snapshot replaces the log, which a crash kept from being dropped

	handedOverState   *state.View  // see LockOptions.Continued
	cleanStop         *cleanStop   // not nil: the run before stopped cleanly
	logLocation       *logLocation // nil: not recorded
	installedSnapshot installedSnapshot
	appliedMark       AppliedMark
	list              types.PersistentState
	values            map[string][]byte // of lockfs.db, by bucket/key

	first    uint64 // first entry of the log, 0 if there is none
	lastTerm uint64
	// term that the log has for the entry that the snapshot is of, 0 if it lacks that entry
	snapTerm uint64
	entries  uint64 // after the snapshot
	bytes    int64  // data of those entries
}

// Verify reads a whole data directory. An error says what is wrong with it and what to do. It
// writes nothing.
func Verify(dir string) (*Contents, error) { return verify(dir, nil) }

// VerifyInUse verifies what a take-over needs of a directory whose daemon still runs, and has this
// state. Files that change while they are read look damaged, but in another way each time. So only
// an error that repeats itself is returned. Of a snapshot that the daemon has applied it reads only
// the metadata, so a reload does not notice other damage there.
func VerifyInUse(dir string, view *state.View) error {
	const attempts, repeats = 10, 3
	last, count := "", 0
	for range attempts {
		_, err := verify(dir, view)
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

// changeTime is enough for a daemon to finish a change of several files.
const changeTime = 200 * time.Millisecond

// verify is Verify, but see LockOptions.Continued. Locks wait for it in a take-over. Entries and
// snapshots have checksums, which are checked whenever they are read later.
func verify(dir string, continued *state.View) (*Contents, error) {
	c := &Contents{values: map[string][]byte{}, handedOverState: continued}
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

// damageAdvice says what to do after damage. An older copy of the directory lacks votes and entries
// that this host has acknowledged since.
const damageAdvice = "join the other hosts again with --reset or, where there are none, create a new cluster from a snapshot " +
	"(lockfs snapshot restore); " +
	"do not put an older copy of the directory in its place"

// maxStoreBytes is the largest lockfs.db that is read.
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
	case id.Format < 1 || id.Cluster == "" && (id.Founded || id.Joined) || id.Host == "":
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

// readLog verifies every segment that lockfs.db lists, and that the log and the snapshot together
// have every entry.
func (c *Contents) readLog(dir string) error {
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
	if c.InMemory() { // a crash cut off its move to disk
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

// ignoreLog makes the entries on disk not count.
func (c *Contents) ignoreLog() { c.first, c.Last, c.lastTerm, c.entries, c.bytes = 0, 0, 0, 0, 0 }

// wasInstalled reports whether the snapshot replaced this host's own log.
func (c *Contents) wasInstalled() bool {
	return c.Snapshot != nil && c.installedSnapshot == installedSnapshot{c.Snapshot.Index, c.Snapshot.Term}
}

// InMemory reports whether the log was kept in memory, and so is lost.
func (c *Contents) InMemory() bool { return c.logLocation != nil && c.logLocation.Memory }

// readSegments verifies every listed segment, and that each continues the one before.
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

// readSegment verifies one segment, the last of all with tail.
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
		return fmt.Errorf("%s does not agree with itself on which segment is the last", storeName)
	}
	after := uint64(0)
	if c.Snapshot != nil {
		after = c.Snapshot.Index
	}
	_, err = scanSegment(b, info, func(l *raft.Log) error {
		if sealed && l.Index > info.MaxIndex {
			return nil // cut off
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

// checkUnlistedFiles checks the files of the log that lockfs.db does not list. raft-wal removes
// them. That is right if a crash came between the change of the list and that of the files, but
// wrong if lockfs.db is older than the log.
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
			continue // it was dropped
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

// checkContinuity returns an error if entries are missing between the snapshot and the log, or at
// the end.
func (c *Contents) checkContinuity() error {
	snap := uint64(0)
	if c.Snapshot != nil {
		snap = c.Snapshot.Index
	}
	switch {
	case !c.Identity.Founded && !c.Identity.Joined:
		if c.Snapshot != nil || c.Last > 1 {
			return fmt.Errorf("%s says that the cluster was never created, but there is a log", storeName)
		}
	case c.first == 0 && snap == 0 && !c.Identity.Founded:
		// it joined, and no entry has arrived yet
	case c.first == 0 && snap == 0:
		return fmt.Errorf("%s has no entries and there is no snapshot: what was stored is gone", logName)
	case c.first > snap+1:
		return fmt.Errorf("a snapshot is missing: the log starts at entry %d and the newest snapshot is of entry %d", c.first, snap)
	case c.wasInstalled() && c.first != 0 && c.first <= snap && c.snapTerm != c.Snapshot.Term:
		c.Obsolete = true
	case c.first != 0 && c.Last < snap:
		return fmt.Errorf("the end of the log is missing: it ends with entry %d and the snapshot is of entry %d", c.Last, snap)
	}
	if term, ok := c.values[bucketRaft+"/"+keyCurrentTerm]; c.lastTerm > 0 && c.Identity.Founded &&
		(!ok || len(term) != 8 || binary.LittleEndian.Uint64(term) < c.lastTerm) {
		return fmt.Errorf("%s is older than the log: it does not know term %d", storeName, c.lastTerm)
	}
	if c.cleanStop != nil && (c.cleanStop.Index != c.Last && c.first != 0) {
		return fmt.Errorf("the end of the log is missing: it ends with entry %d, and with entry %d when lockfs was stopped",
			c.Last, c.cleanStop.Index)
	}
	return nil
}
