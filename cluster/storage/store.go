package storage

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// Store is the file lockfs.db, a bbolt database of small, rarely changing values: the host's
// identity, raft's term and vote, the list of log segments, and information for the next startup.
// bbolt does not checksum values, so Store does.
//
// Its exported methods implement raft's StableStore.
type Store struct {
	db    *bbolt.DB
	fault Fault

	writeMu ioLock // held during a write transaction
	// isDurable is true if everything that can be read from the file is known to be on disk. A
	// write that failed, or a daemon that was killed, may have left a change in the page cache only.
	isDurable atomic.Bool
}

var _ raft.StableStore = (*Store)(nil)

// The buckets of lockfs.db.
const (
	bucketIdentity = "identity" // keyIdentity
	bucketRaft     = "raft"     // raft's own keys
	bucketLog      = "log"      // keySegments, keyLogLocation, keyInstalled, keyApplied
	bucketDaemon   = "daemon"   // keyMounts, keyPeers, keyRoots, keyStopped
)

var buckets = []string{bucketIdentity, bucketRaft, bucketLog, bucketDaemon}

// The keys that lockfs defines, with the types of their JSON values.
const (
	keyIdentity    = "identity"  // Identity
	keySegments    = "segments"  // types.PersistentState
	keyLogLocation = "kept"      // logLocation, once it has been decided
	keyInstalled   = "installed" // installedSnapshot
	keyApplied     = "applied"   // AppliedMark
	keyMounts      = "mounts"    // see Directory.SaveMounts
	keyPeers       = "peers"     // []string: gossip addresses of the other hosts
	keyRoots       = "roots"     // []string: addresses of the other hosts in raft's configuration
	keyStopped     = "stopped"   // cleanStop; present only after a clean shutdown
)

// These are the keys under which raft saves its term and vote in its StableStore. They are defined
// in raft's api.go and raft.go.
const (
	keyCurrentTerm   = "CurrentTerm"
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// cleanStop records the last log entry at a clean shutdown. If the log ends anywhere else at the
// next start, it is corrupt.
type cleanStop struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// logLocation records whether the log is in memory or on disk. If lockfs.db has no such record, the
// log is on disk. A log on disk never moves back to memory.
type logLocation struct {
	Memory bool `json:"memory"` // the log's files on disk are ignored
}

// installedSnapshot identifies the latest snapshot that replaced this host's log, whether from the
// leader or from a restore. It is recorded before the snapshot is moved into place.
type installedSnapshot struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// storeSize is the space preallocated for lockfs.db. It is many times the size of the contents, so
// that storing a vote or the segment list never needs free disk space.
const storeSize = 256 << 10

var errValueChecksum = errors.New("the value's checksum does not match it")

// createStore atomically creates lockfs.db. The fill callback, if not nil, can add more values
// before the file is moved into place.
func createStore(dir string, id Identity, fill func(*Store) error) (err error) {
	path := filepath.Join(dir, storeName)
	tmp := path + tmpSuffix
	if err := os.Remove(tmp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	s, err := openStoreFile(tmp)
	if err != nil {
		return err
	}
	err = s.db.Update(func(tx *bbolt.Tx) error {
		for _, b := range buckets {
			if _, err := tx.CreateBucket([]byte(b)); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		err = s.putJSON(bucketIdentity, keyIdentity, id)
	}
	if err == nil && fill != nil {
		err = fill(s)
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return err
	}

	if err := extend(tmp, storeSize); err != nil {
		return err
	}
	return atomicfile.Rename(tmp, path)
}

// extend preallocates an existing file up to size, and syncs it.
func extend(path string, size int64) error {
	h, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(allocate(h, size), h.Sync(), h.Close())
}

// OpenStore opens lockfs.db in a data directory that no other daemon is using.
func OpenStore(dir string) (*Store, error) { return openStoreFile(filepath.Join(dir, storeName)) }

func openStoreFile(path string) (*Store, error) {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second, NoStatistics: true})
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		// The directory was unlocked, but a dying daemon may still hold this file, because a
		// process releases its mapped files last.
		return nil, &kindError{ErrInUse,
			"a lockfs daemon that was killed has not exited yet; if it stays stuck, `umount -f MOUNTPOINT` unblocks it"}
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return &Store{db: db, writeMu: newIOLock()}, nil
}

func (s *Store) Close() error { return s.db.Close() }

// seal prefixes a value with its checksum, which also covers the bucket and key.
func seal(bucket, key string, value []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, sealSum(bucket, key, value)), value...)
}

// unseal verifies and strips the checksum added by seal. The result shares memory with b.
func unseal(bucket, key string, b []byte) ([]byte, error) {
	if len(b) < 4 || sealSum(bucket, key, b[4:]) != binary.LittleEndian.Uint32(b) {
		return nil, errValueChecksum
	}
	return b[4:], nil
}

func sealSum(bucket, key string, value []byte) uint32 {
	sum := crc32.Update(0, castagnoli, []byte(bucket+"\x00"+key+"\x00"))
	return crc32.Update(sum, castagnoli, value)
}

// get returns a copy of a value, or nil if there is none.
func (s *Store) get(bucket, key string) (value []byte, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(bucket)).Get([]byte(key))
		if b == nil {
			return nil
		}
		v, err := unseal(bucket, key, b)
		value = append([]byte{}, v...)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read %s/%s: %w", bucket, key, err)
	}
	return value, nil
}

// update runs a write transaction, and returns once it is durable. key identifies the operation for
// fault injection.
func (s *Store) update(key string, change func(*bbolt.Tx) error) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.isDurable.Store(false)
	if err := s.fault.check(Operation{Kind: OpStore, Name: key}); err != nil {
		return err
	}
	err := s.db.Update(change)
	s.isDurable.Store(err == nil)
	return err
}

// isOnDisk reports whether a key durably has the given value.
func (s *Store) isOnDisk(bucket, key string, value []byte) bool {
	s.writeMu.RLock()
	defer s.writeMu.RUnlock()
	stored, err := s.get(bucket, key)
	return s.isDurable.Load() && err == nil && stored != nil && bytes.Equal(stored, value)
}

// put durably stores a value, unless it is on disk already. Raft, for one, stores its unchanged term
// at every start.
func (s *Store) put(bucket, key string, value []byte) error {
	if s.isOnDisk(bucket, key, value) {
		return nil
	}
	err := s.update(key, func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte(bucket)).Put([]byte(key), seal(bucket, key, value))
	})
	if err != nil {
		return fmt.Errorf("write %s/%s: %w", bucket, key, err)
	}
	return nil
}

func (s *Store) delete(bucket, key string) error {
	return s.update(key, func(tx *bbolt.Tx) error { return tx.Bucket([]byte(bucket)).Delete([]byte(key)) })
}

func (s *Store) putJSON(bucket, key string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return s.put(bucket, key, b)
}

// Get returns the value of one of raft's keys, or nil if there is none.
func (s *Store) Get(key []byte) ([]byte, error) { return s.get(bucketRaft, string(key)) }

// Set stores the value of one of raft's keys.
func (s *Store) Set(key, value []byte) error { return s.put(bucketRaft, string(key), value) }

// GetUint64 returns the number stored under one of raft's keys, or 0 if there is none.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil || b == nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("read %s: %d bytes are not a number", key, len(b))
	}
	return binary.LittleEndian.Uint64(b), nil
}

// SetUint64 stores a number for one of raft's keys.
func (s *Store) SetUint64(key []byte, v uint64) error {
	return s.Set(key, binary.LittleEndian.AppendUint64(nil, v))
}

// putVote atomically stores the term and candidate of raft's last vote. If isNewTerm is true, it
// also makes that term the current one.
func (s *Store) putVote(term uint64, candidate []byte, isNewTerm bool) error {
	number := binary.LittleEndian.AppendUint64(nil, term)
	err := s.update(keyVoteTerm, func(tx *bbolt.Tx) error {
		put := func(key string, value []byte) error {
			return tx.Bucket([]byte(bucketRaft)).Put([]byte(key), seal(bucketRaft, key, value))
		}
		if isNewTerm {
			if err := put(keyCurrentTerm, number); err != nil {
				return err
			}
		}
		return errors.Join(put(keyVoteTerm, number), put(keyVoteCandidate, candidate))
	})
	if err != nil {
		return fmt.Errorf("write the vote of term %d: %w", term, err)
	}
	return nil
}

// segments returns the list of the log's segments. The list is empty if the log was never opened.
func (s *Store) segments() (types.PersistentState, error) {
	var list types.PersistentState
	b, err := s.get(bucketLog, keySegments)
	if err != nil || b == nil {
		return list, err
	}
	err = json.Unmarshal(b, &list)
	return list, err
}
