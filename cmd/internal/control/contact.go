package control

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
)

// DescribeLostContact returns a message that says when the daemon lost contact with a majority of
// its cluster, and which hosts are missing, or that the daemon is in quarantine. It returns "" if
// the daemon has contact or cannot be queried.
func (m Mount) DescribeLostContact() string {
	status, err := m.Status("status")
	if err != nil {
		return ""
	}
	return DescribeLostContact(status)
}

// contactPollInterval is how often DescribeStaleView reads the status while it waits for the leader.
const contactPollInterval = 100 * time.Millisecond

// DescribeStaleView brings the daemon's copy of the state up to date, and returns "". If it cannot,
// it says why the daemon's answers may be out of date. Call it before reading them.
//
// A host takes seconds to notice a partition, so its status alone would not do. The call
// waits until the leader answers, or until the status shows a reason. It also returns "" if the
// daemon cannot be queried.
func (m Mount) DescribeStaleView() string {
	var caughtUp chan error
	for {
		status, err := m.Status("status")
		if err != nil {
			return ""
		}
		if text := DescribeLostContact(status); text != "" {
			return text
		}
		if status.Get("session") == "0" {
			return "this host has no session with its cluster"
		}

		if caughtUp == nil {
			caughtUp = make(chan error, 1)
			go func() { caughtUp <- m.catchUp() }()
		}
		select {
		case err := <-caughtUp:
			if errors.Is(err, unix.EIO) {
				return "this host cannot reach its cluster"
			}
			return ""
		case <-time.After(contactPollInterval):
		}
	}
}

func (m Mount) catchUp() error {
	fd, err := unix.Open(m.ControlPath("status"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return CatchUp(fd)
}

// CatchUp waits until the daemon that serves fd has applied everything that the cluster has
// committed. The check of a sequencer begins with that, even if its file cannot exist. Unlike
// fsync(2) of a directory, it leaves the kernel's caches alone.
func CatchUp(fd int) error {
	_, err := ioc.CheckSequencer(fd, "lockfs1:EX:1:/.lockfs")
	if errors.Is(err, unix.EACCES) { // the user may not search the root
		return nil
	}
	return err
}

// DescribeLostContact is like Mount.DescribeLostContact, for status fields that are already known.
func DescribeLostContact(status Fields) string {
	if status.Get("quarantined") != "" {
		return "this host is in quarantine, because its state differs from the leader's"
	}

	since := ParseTime(status.Get("contact-lost"))
	if since.IsZero() {
		return ""
	}

	format := time.TimeOnly
	if time.Since(since) > 12*time.Hour {
		format = time.DateTime
	}
	text := "this host has had no contact with its cluster since " + since.Local().Format(format)
	if missing := status.Get("missing"); missing != "" {
		text += "; missing: " + output.Printable(missing)
	}
	return text
}
