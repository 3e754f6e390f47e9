package cluster

import (
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// File names in a data directory.
const (
	storeName = "lockfs.db"
	logName   = "log"
	snapsName = "snapshots"
	snapMeta  = "meta.json" // in a snapshot
	snapState = "state.bin"
)

// updateStore modifies lockfs.db directly, bypassing the code under test. Each stored value is
// prefixed with a CRC-32C of its bucket, key and contents.
func updateStore(t fixture.TB, dir string, change func(b *bbolt.Tx) error) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(dir, storeName), 0o600, nil)
	must(t, err)
	must(t, db.Update(change))
	must(t, db.Close())
}

// putValue stores a value in lockfs.db as JSON.
func putValue(t fixture.TB, dir, bucket, key string, value any) {
	t.Helper()
	b, err := json.Marshal(value)
	must(t, err)
	sum := crc32.Checksum(append([]byte(bucket+"\x00"+key+"\x00"), b...), crc32.MakeTable(crc32.Castagnoli))
	updateStore(t, dir, func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte(bucket)).Put([]byte(key), append(binary.LittleEndian.AppendUint32(nil, sum), b...))
	})
}

// getValue reads a JSON value from lockfs.db.
func getValue(t fixture.TB, dir, bucket, key string, to any) {
	t.Helper()
	updateStore(t, dir, func(tx *bbolt.Tx) error {
		return json.Unmarshal(tx.Bucket([]byte(bucket)).Get([]byte(key))[4:], to)
	})
}

// setTerm stores raft's term in lockfs.db.
func setTerm(t fixture.TB, dir string, term uint64) {
	t.Helper()
	s, err := storage.OpenStore(dir)
	must(t, err)
	must(t, s.SetUint64([]byte("CurrentTerm"), term))
	must(t, s.Close())
}

// createData creates a data directory with the given identity, in which no daemon has run yet.
func createData(t fixture.TB, dir string, id storage.Identity) {
	t.Helper()
	d, err := storage.Lock(dir, storage.LockOptions{})
	must(t, err)
	must(t, d.Create(id))
	d.Release()
}

// hasEntriesOnDisk reports whether any log segment in a data directory contains an entry, even an
// obsolete one.
func hasEntriesOnDisk(t testing.TB, dir string) bool {
	t.Helper()
	const header = 32
	for _, path := range glob(t, dir, logName, "*.wal") {
		found := false
		edit(t, path, func(b []byte) []byte { found = lastByte(b) >= header; return b })
		if found {
			return true
		}
	}
	return false
}
