package fs

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/fs/internal/conn"
)

// kernel is the file system's interface to its FUSE connection. [conn.Loop] implements and documents
// most of its methods.
type kernel interface {
	// MountPoint returns the absolute path of the mount point, without symbolic links.
	MountPoint() string
	conn.PollNotifier
	Park(unique uint64)
	SetIdle(unique uint64, idle bool)
	Interrupt(unique uint64)
	HasReservedMemory(unique uint64) bool
	AwaitEarlierRequests(ctx context.Context) error
	CatchUp(file uint64, cancel <-chan struct{}, timeout time.Duration) bool
	InvalInode(node uint64, offset, length int64) error
	DropSize(node uint64)
	HasInode(node uint64) bool
	AllowsDirectIOMmap() bool
}

// nullKernel is a no-op kernel for a file system that is not mounted, as in tests and benchmarks.
type nullKernel struct{}

func (nullKernel) NotifyPoll(uint64)                                   {}
func (nullKernel) Park(uint64)                                         {}
func (nullKernel) SetIdle(uint64, bool)                                {}
func (nullKernel) Interrupt(uint64)                                    {}
func (nullKernel) HasReservedMemory(uint64) bool                       { return false }
func (nullKernel) AwaitEarlierRequests(context.Context) error          { return nil }
func (nullKernel) CatchUp(uint64, <-chan struct{}, time.Duration) bool { return false }
func (nullKernel) InvalInode(uint64, int64, int64) error               { return nil }
func (nullKernel) DropSize(uint64)                                     {}
func (nullKernel) HasInode(uint64) bool                                { return false }
func (nullKernel) AllowsDirectIOMmap() bool                            { return true }
func (nullKernel) MountPoint() string                                  { return "" }

// mountedKernel is the kernel of a file system that is mounted.
type mountedKernel struct {
	*conn.Loop
	mountPoint string
}

func (k mountedKernel) MountPoint() string { return k.mountPoint }
