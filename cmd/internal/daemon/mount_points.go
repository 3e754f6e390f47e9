package daemon

import (
	"errors"
	"log/slog"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/mountpoint"
	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// While no daemon is mounted, programs could lock local files in a mount point, and such locks
// exclude no other host. The daemon prevents that, with package mountpoint.

// refusesContents reports whether the daemon refuses a mount point that contains data. Without root,
// it only warns.
func refusesContents(o *settings.Options) bool {
	return o.ProtectMountPoint && os.Geteuid() == 0
}

// checkMountPointContents returns an error if a mount point contains data. Such a directory was
// probably given by mistake, and its files could be locked however it is protected.
func checkMountPointContents(o *settings.Options) error {
	if !refusesContents(o) {
		return nil
	}
	for _, m := range o.Mounts {
		// protectMountPoints reports other errors.
		if contents, hasData := errors.AsType[*mountpoint.ContentsError](mountpoint.Check(m.Dir)); hasData {
			return &exit.Error{Op: "mount", Path: m.Dir, Code: exit.NoInput,
				What: contents.Error() + ", which programs would lock in place of the cluster's files while no daemon is running",
				Do:   "choose an empty directory, or move the contents away; that may take umount -l and chattr -i first"}
		}
	}
	return nil
}

// protectMountPoints protects all mount points, and logs how to undo that. It returns a warning for
// each one that stays unprotected.
func protectMountPoints(o *settings.Options, log *slog.Logger) (warnings []string) {
	return protectEach(o, log, mountpoint.Protect)
}

// protectWhileStarting is like protectMountPoints, for a daemon that is about to mount. It must be
// followed by endStart.
func protectWhileStarting(o *settings.Options, log *slog.Logger) (warnings []string) {
	return protectEach(o, log, mountpoint.ProtectWhileStarting)
}

func endStart(o *settings.Options) {
	for _, m := range o.Mounts {
		mountpoint.EndStart(m.Dir)
	}
}

func protectEach(o *settings.Options, log *slog.Logger, protect func(path string) (mountpoint.Protection, error)) (warnings []string) {
	if !o.ProtectMountPoint {
		return nil
	}
	for _, m := range o.Mounts {
		p, err := protect(m.Dir)
		logMovedFiles(log, m.Dir, p)

		_, hasData := errors.AsType[*mountpoint.ContentsError](err)
		switch {
		case errors.Is(err, mountpoint.ErrCovered):
			log.Debug("the mount point will be protected when it is unmounted", "mount", m.Dir, "err", err)
		case hasData && refusesContents(o):
			warnings = append(warnings, "the next start will refuse the mount point "+m.Dir+", because "+err.Error()+
				"; stop the daemon, and move the contents away")
		case err != nil:
			warnings = append(warnings, "while no daemon is running, programs can lock local files in "+m.Dir+": "+err.Error())
		case p.Undo != "":
			log.Info("the mount point stays read-only while no daemon is running, so that nobody locks a local file", "mount", m.Dir, "undo", p.Undo)
		}
	}
	return warnings
}

// makeWritable lifts the protection of a mount point for as long as fusermount3 needs that.
func (d *daemon) makeWritable(dir string) (restore func()) {
	protectAgain := mountpoint.Unprotect(dir)
	if protectAgain == nil {
		return func() {}
	}
	return func() {
		p, err := protectAgain()
		logMovedFiles(d.log, dir, p)
		if err != nil {
			d.log.Warn("while no daemon is running, programs can lock local files in the mount point", "mount", dir, "err", err)
		}
	}
}

func logMovedFiles(log *slog.Logger, dir string, p mountpoint.Protection) {
	if len(p.MovedFiles) > 0 {
		log.Warn("moved local files aside; any locks that programs took on them while no daemon was running did not exclude other hosts",
			"mount", dir, "files", strings.Join(p.MovedFiles[:min(len(p.MovedFiles), maxLoggedFiles)], " "), "to", p.MovedTo)
	}
}

// maxLoggedFiles is how many of a mount point's local files a warning names.
const maxLoggedFiles = 5

// warnOfMountPoint inspects an unprotected directory before the daemon mounts over it. It logs a
// warning if local files exist.
func (d *daemon) warnOfMountPoint(dir string) {
	if d.o.ProtectMountPoint {
		return
	}
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_DONT_SYNC, 0, &st) != nil || st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return // a previous daemon's mount might hang
	}

	if f, err := os.Open(dir); err == nil {
		defer f.Close()
		if names, _ := f.Readdirnames(maxLoggedFiles); len(names) > 0 {
			d.log.Warn("the mount hides local files; any locks that programs took on them while no daemon was running did not exclude other hosts",
				"mount", dir, "files", strings.Join(names, " "))
		}
	}
}
