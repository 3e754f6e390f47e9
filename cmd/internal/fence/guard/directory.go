package guard

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// A directory is the path of the guard's subdirectory of the data directory. It contains the
// guard's socket and the files named below.
type directory string

const (
	disarmedName  = "disarmed"   // exists during maintenance
	armedName     = "armed"      // holds a Reset as JSON while the watchdog is running
	lastResetName = "last-reset" // the "armed" file left behind by an earlier boot
)

func directoryIn(dataDir string) directory { return directory(filepath.Join(dataDir, "guard")) }

func (d directory) dataDir() string { return filepath.Dir(string(d)) }

func (d directory) path(name string) string { return filepath.Join(string(d), name) }

func (d directory) create() error {
	if err := os.Mkdir(string(d), 0o700); !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}

// lock makes this process the directory's only guard until it exits. It returns unix.EWOULDBLOCK if
// another guard is running.
func (d directory) lock() error {
	if err := d.create(); err != nil {
		return err
	}
	fd, err := unix.Open(string(d), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
}

// write atomically replaces a file, or removes it if contents is nil. The change is durable when
// write returns.
func (d directory) write(name string, contents []byte) error {
	path := d.path(name)
	if contents == nil {
		if err := os.Remove(path); errors.Is(err, os.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		return atomicfile.SyncDir(string(d))
	}
	if err := d.create(); err != nil {
		return err
	}
	return errors.Join(atomicfile.Write(path, contents, 0o600), atomicfile.SyncDir(d.dataDir()))
}

func (d directory) isDisarmed() bool { return unix.Access(d.path(disarmedName), unix.F_OK) == nil }

// IsDisarmed reports whether the watchdog of a data directory is disarmed for maintenance.
func IsDisarmed(dataDir string) bool { return directoryIn(dataDir).isDisarmed() }

// SetMaintenance disarms or re-arms the watchdog of a data directory. It works without a daemon. If
// a guard is running, SetMaintenance waits until the guard has applied the change.
func SetMaintenance(dataDir string, isDisarmed bool) error {
	if _, err := os.Stat(dataDir); err != nil {
		return err
	}
	var contents []byte
	if isDisarmed {
		contents = []byte("lockfs watchdog arm removes this file\n")
	}
	if err := directoryIn(dataDir).write(disarmedName, contents); err != nil {
		return err
	}

	c, err := Dial(dataDir)
	if errors.Is(err, ErrNotRunning) {
		return nil
	}
	if err == nil {
		_, err = Call(c, Request{ReadMaintenance: true})
	}
	return err
}

// A Reset records why the watchdog may reset the machine. It is stored on disk ahead of time, so
// that the reason can be reported after the reboot.
type Reset struct {
	BootID     string
	Time       time.Time // when the record was made
	Device     string
	Path, Comm string // the lock's path and the holder's command name
	PID        uint32
	Reason     string
}

func (r *Reset) String() string {
	return fmt.Sprintf("%s: %s, held by %d (%s): %s", r.Time.UTC().Format(time.RFC3339), r.Path, r.PID, r.Comm, r.Reason)
}

// LastReset returns the record of the last time that the machine went down while the watchdog was
// running, or nil if there is no such record. isNew is true only for the first call after that
// reboot.
func LastReset(dataDir string) (r *Reset, isNew bool) {
	d := directoryIn(dataDir)
	if r := d.readReset(armedName); r != nil && r.BootID != bootID() {
		_ = os.Rename(d.path(armedName), d.path(lastResetName)) // on failure, it is reported as new again
		return r, true
	}
	return d.readReset(lastResetName), false
}

func (d directory) readReset(name string) *Reset {
	var r Reset
	if text, err := os.ReadFile(d.path(name)); err != nil || json.Unmarshal(text, &r) != nil {
		return nil
	}
	return &r
}

func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // if unavailable, no reset is reported
	return strings.TrimSpace(string(id))
}

// A recordWriter saves the reason why the watchdog may reset the machine, so that it can be
// reported after the reboot. It writes the file named "armed" in the background. If the disk is
// slow, it skips intermediate updates and writes only the latest one.
type recordWriter struct {
	dir       directory
	disk      *worker
	log       *slog.Logger
	latest    atomic.Pointer[Reset]
	isPending atomic.Bool
}

// set replaces the record, or removes it if r is nil. It does not wait for the disk.
func (w *recordWriter) set(r *Reset) {
	w.latest.Store(r)
	if !w.isPending.Swap(true) {
		w.disk.add(w.write)
	}
}

func (w *recordWriter) write() {
	w.isPending.Store(false)
	var contents []byte
	var err error
	if latest := w.latest.Load(); latest != nil {
		r := *latest
		r.BootID = bootID()
		contents, err = json.Marshal(r)
	}
	if err == nil {
		err = w.dir.write(armedName, contents)
	}
	if err != nil {
		w.log.Warn("cannot record why the watchdog is armed", "err", err)
	}
}
