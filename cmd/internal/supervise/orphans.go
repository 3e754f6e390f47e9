package supervise

import (
	"os"
	"os/signal"
	"runtime"

	"golang.org/x/sys/unix"
)

// ReapOrphansDuring runs work on another thread, and meanwhile reaps the orphans that this process
// gets if it is a container's first one. The kernel gives them to the main thread, so an init
// function must have locked the caller to it.
func ReapOrphansDuring(work func() error) error {
	runtime.LockOSThread() // so that no child of work's belongs to this thread
	defer runtime.UnlockOSThread()
	childExits := make(chan os.Signal, 1)
	signal.Notify(childExits, unix.SIGCHLD)
	defer signal.Stop(childExits)

	result := make(chan error, 1)
	go func() { result <- work() }()
	for {
		reapReparented()
		select {
		case <-childExits:
		case err := <-result:
			return err
		}
	}
}
