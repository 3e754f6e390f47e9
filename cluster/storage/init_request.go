package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// `lockfs init` communicates with the daemon through two files in the data directory. RequestInit
// creates the file init. A daemon that is waiting to join a cluster notices it, creates a cluster,
// and removes the file. On failure, the daemon first writes the error to init.answer.

// InitTimeout is how long RequestInit waits for the daemon to create a cluster.
const InitTimeout = 15 * time.Second

// InitPollInterval is how often a daemon without a cluster checks for an init request.
const InitPollInterval = 200 * time.Millisecond

// InitOptions are the options of `lockfs init`.
type InitOptions struct {
	AllowSecondCluster bool // create a cluster even if hosts that might have one do not respond
}

// allowSecondClusterText is what the file init contains if that option is set. Otherwise it is empty.
const allowSecondClusterText = "allow-second-cluster\n"

// RequestInit asks the daemon that is using a data directory to create a cluster, and waits for the
// result. The daemon must be waiting to join a cluster.
func RequestInit(dir string, o InitOptions) error {
	path, answer := filepath.Join(dir, initName), filepath.Join(dir, initReplyName)
	if _, err := os.Stat(filepath.Join(dir, storeName)); errors.Is(err, os.ErrNotExist) {
		return errors.New("no daemon has used this directory; name its data directory with --data-dir or --config")
	}

	// If the lock can be taken, no daemon is running.
	lock, err := lockDir(dir, false)
	switch {
	case err == nil:
		return errors.Join(errors.New("no daemon is running there; start it with --join first"), lock.drop())
	case !errors.Is(err, ErrInUse):
		return err
	}

	if err := os.Remove(answer); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	text := ""
	if o.AllowSecondCluster {
		text = allowSecondClusterText
	}
	// Root may be asking another user's daemon, which must be able to read the file.
	if err := atomicfile.Write(path, []byte(text), 0o644); err != nil {
		return err
	}

	for end := time.Now().Add(InitTimeout); time.Now().Before(end); time.Sleep(InitPollInterval / 4) {
		if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
			return readInitReply(answer)
		}
	}
	_ = os.Remove(path) // if this fails, the daemon removes it at its next start
	return errors.New("the daemon is already in a cluster, or is still starting")
}

// readInitReply returns the error that the daemon wrote to init.answer, or nil if it wrote none.
func readInitReply(path string) error {
	b, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_ = os.Remove(path) // if this fails, the next request removes it
	return errors.New(string(b))
}

// PendingInit returns the options of a pending [RequestInit] call, and whether there is one.
func (d *Directory) PendingInit() (o InitOptions, isPending bool) {
	text, err := os.ReadFile(filepath.Join(d.Path, initName))
	return InitOptions{AllowSecondCluster: string(text) == allowSecondClusterText}, err == nil
}

// ReplyToInit completes a RequestInit call. reason explains why no cluster was created, or is nil
// on success.
func (d *Directory) ReplyToInit(reason error) (err error) {
	if reason != nil {
		if err = os.WriteFile(filepath.Join(d.Path, initReplyName), []byte(reason.Error()), 0o600); err != nil {
			err = fmt.Errorf("write the reply: %w", err)
		}
	}
	return errors.Join(err, os.Remove(filepath.Join(d.Path, initName)), atomicfile.SyncDir(d.Path))
}

// clearInitRequest removes any request or reply file that an earlier `lockfs init` left in the data
// directory. It is called when the daemon starts.
func clearInitRequest(dir string) error {
	for _, name := range []string{initName, initName + tmpSuffix, initReplyName} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}
