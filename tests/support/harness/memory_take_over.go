package harness

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
)

// takeOverTimeout applies each time a simulated reload suspends a component. It limits how long the
// reload waits for that component's work in progress to finish.
var takeOverTimeout = 10 * time.Second * timeScale

// suspendMounts is the first step of a reload. The host keeps applying log entries afterwards.
func (s *servedHost) suspendMounts() error {
	if s.isSuspended {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), takeOverTimeout)
	defer cancel()
	err := fs.Suspend(ctx, s.mounts)
	s.isSuspended = err == nil
	return err
}

// takeOver simulates a reload within one process, replacing the host and its mounts with new ones.
// The handover is encoded and decoded on the way, as it would be between two processes.
func (s *servedHost) takeOver() (err error) {
	if err := s.suspendMounts(); err != nil {
		return err
	}
	s.isSuspended = false

	ctx, cancel := context.WithTimeout(context.Background(), takeOverTimeout)
	defer cancel()
	defer func() {
		for i := 0; err != nil && i < len(s.mounts); i++ {
			s.mounts[i].Resume()
		}
	}()
	if err := s.host.Suspend(ctx); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			s.host.Resume()
		}
	}()

	// Import the handover into the new host. If that fails, the old host and mounts resume.
	config := s.config
	config.IsReload = true
	next := lockd.New(config)
	shared := fs.NewHostMounts(next)
	session, err := reencode(s.host.Export())
	if err != nil {
		return err
	}
	if err := next.ImportSession(s.host.View(), session); err != nil {
		return err
	}
	mounts := make([]*fs.Mounted, len(s.mounts))
	for i, m := range s.mounts {
		if mounts[i], err = takeOverMount(m, fs.Options{Host: next, HostMounts: shared, Logger: config.Logger}); err != nil {
			return err
		}
	}

	// Nothing can fail from here on, so switch to the new host.
	next.FinishImport()
	s.link.Replace(next)
	var caughtUp sync.WaitGroup
	caughtUp.Add(len(mounts))
	for i := range mounts {
		s.mounts[i].Abandon()
	}
	s.host.Abandon()
	for _, m := range mounts {
		m.Serve(caughtUp.Done)
	}

	caughtUp.Wait()
	next.FinishReload()
	next.StartProposing()
	s.host, s.mounts = next, mounts
	return nil
}

func takeOverMount(m *fs.Mounted, o fs.Options) (*fs.Mounted, error) {
	h, device, err := m.Export()
	if err != nil {
		return nil, err
	}
	if h, err = reencode(h); err != nil {
		return nil, err
	}
	if device, err = unix.FcntlInt(uintptr(device), unix.F_DUPFD_CLOEXEC, 0); err != nil {
		return nil, err
	}
	return fs.Import(fs.MountOptions{Options: fakeClusterOptions(o)}, h, device)
}

// reencode encodes v with gob and decodes it again. The result is what a new daemon would receive
// in a handover.
func reencode[T any](v T) (result T, err error) {
	var b bytes.Buffer
	if err := errors.Join(gob.NewEncoder(&b).Encode(v), gob.NewDecoder(&b).Decode(&result)); err != nil {
		return result, fmt.Errorf("hand over a %T: %w", v, err)
	}
	return result, nil
}
