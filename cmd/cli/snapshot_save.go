package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/lockd/state"
)

func snapshotSaveCommand() *cobra.Command {
	const op = "snapshot save"
	cmd := &cobra.Command{
		Use:   "save FILE [FLAGS]",
		Short: "write a snapshot of the current state to FILE",
		Long: `save writes a snapshot of this host's current state while everything keeps running. FILE is created
or replaced only once the snapshot is complete, verified and on disk, and is readable only by its
owner. You must be root or the daemon's user.

If FILE is -, the snapshot goes to standard output, and the summary (or --json) to standard error.
Check the exit code before you rely on the output, because a failure leaves it incomplete. If it is
redirected to a file on this machine, that file is made readable only by its owner.

With --data-dir or --config, save contacts the daemon that uses the data directory, even if it is
still waiting for its cluster and has no mount yet. If no daemon is using the directory, save reads
it without modifying it, so you can rescue the data of a stopped host or a dead machine's disk.

On a host that cannot reach a quorum, save fails, because its state may be out of date. To rescue
that state, pass --data-dir or --config. save then reads the log to the end and tells you so: the
snapshot contains everything that the host had received, possibly including changes that failed.`,
		Example: `  lockfs snapshot save /backup/locks.snap
  lockfs snapshot save --data-dir /var/lib/lockfs /backup/locks.snap
  (umask 077; ssh host1 sudo lockfs snapshot save - > locks.snap)`,
		Args: argumentCount(1, 1, "FILE"),
		Annotations: exitCodes("0   success", "64  usage error", "65  permission denied, or the data was written by a newer version of lockfs",
			"66  the data directory cannot be read", "69  no daemon responds", "73  FILE cannot be written",
			"74  this host cannot reach its cluster, the snapshot is incomplete, or the data is corrupt"),
	}
	cmd.Flags().SortFlags = false
	mount := mountFlag(cmd.Flags())
	finder := newDaemonFinder(op, cmd.Flags())
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := args[0]
		if err := checkSnapshotTarget(op, name, cmd.OutOrStdout()); err != nil {
			return err
		}

		var source snapshotSource
		isRescue := finder.hasDirectoryFlag() && *mount == ""
		if isRescue { // works even if no daemon is running
			dir, err := finder.dir()
			if err != nil {
				return err
			}
			source = saveFromDirectory(op, dir)
		} else {
			d, err := finder.find(*mount)
			if err != nil {
				return err
			}
			if source = saveFromMount(op, d.mount); d.socketStatus != nil {
				source = saveFromDirectory(op, d.dir)
			}
		}

		checkIsCurrent := func(info storage.SnapshotInfo) error {
			if isRescue || info.LogEnd == nil {
				return nil
			}
			return &exit.Error{Op: op, What: "this host cannot reach its cluster, so its state may be out of date",
				Do: "run the command on another host, or pass --data-dir to rescue what this one has", Code: exit.Lost}
		}

		var info storage.SnapshotInfo
		var err error
		summary := cmd.OutOrStdout()
		if name == standardStream {
			name = "standard output"
			summary = cmd.ErrOrStderr()
			info, err = streamSnapshot(cmd.OutOrStdout(), source)
			err = cmp.Or(err, checkIsCurrent(info))
		} else {
			info, err = saveSnapshot(name, source, checkIsCurrent)
		}
		known := (*exit.Error)(nil)
		switch {
		case errors.As(err, &known):
			return known
		case errors.Is(err, storage.ErrSnapshot):
			return &exit.Error{Op: op, What: err.Error(), Do: "see the daemon's log", Code: exit.Lost}
		case err != nil:
			return createError(op, err)
		case *asJSON:
			return output.JSON(summary, info)
		}

		output.Linef(summary, "%s: entry %d of cluster %s, %d files and directories", name, info.Index, info.Cluster, info.Nodes)
		if rest := info.LeftOut; rest != nil {
			fmt.Fprintf(summary, "It ends before entry %d, which triggers a bug in this version of lockfs. Commands left out: %d.\n"+
				"A host that did not hit the bug may have confirmed them to its programs.\n", rest.Index, rest.Commands)
		} else if end := info.LogEnd; end != nil {
			fmt.Fprintf(summary, "It contains this host's entire log: entry %d of term %d. Without a majority, the host cannot\n"+
				"tell whether its cluster has accepted the last changes.\n", end.Index, end.Term)
		}
		return nil
	}
	return cmd
}

// checkSnapshotTarget returns an error if a snapshot should not be saved under the given name.
func checkSnapshotTarget(op, name string, stdout io.Writer) error {
	if name == standardStream {
		if err := output.MakePrivate(stdout); err != nil {
			return createError(op, err)
		}
		return refuseTerminal(op, "standard output", stdout)
	}
	if old, err := os.Lstat(name); err == nil && !old.Mode().IsRegular() {
		return &exit.Error{Op: op, Path: name, What: "not a regular file, and save would replace it with one",
			Do: "pass a regular file, a new name, or - for standard output", Code: exit.NoCreate}
	}
	return nil
}

// A snapshotSource writes a snapshot to w. It returns an *exit.Error if the snapshot is
// unavailable, and other errors if copying it fails.
type snapshotSource func(w io.Writer) error

// saveFromMount returns a source that reads the snapshot through a daemon's mount.
func saveFromMount(op string, m control.Mount) snapshotSource {
	return func(w io.Writer) error {
		from, err := m.OpenSnapshot(op)
		if err != nil {
			return err
		}
		defer from.Close()
		_, err = io.Copy(w, from)
		return err
	}
}

// saveFromDirectory returns a source that gets the snapshot from the daemon that uses dir, or reads
// dir directly if no daemon is running.
func saveFromDirectory(op, dir string) snapshotSource {
	return func(w io.Writer) error {
		err := daemon.SaveSnapshot(w, dir)
		code := exit.Unavailable
		if errors.Is(err, socket.ErrNoDaemon) {
			err, code = storage.SaveLogEnd(w, dir), exit.NoInput
		}

		path := (*fs.PathError)(nil)
		switch {
		case err == nil, errors.As(err, &path) && path.Op == "write": // writing FILE failed
			return err
		case errors.Is(err, storage.ErrInUse):
			code = exit.Unavailable
		case errors.Is(err, storage.ErrDamaged):
			code = exit.Lost
		case errors.Is(err, state.ErrNewerVersion), errors.Is(err, os.ErrPermission):
			code = exit.Refused
		}
		return &exit.Error{Op: op, Path: dir, What: strings.TrimPrefix(err.Error(), "lockfs: "), Code: code}
	}
}

// streamSnapshot writes a snapshot to w, and verifies it on the way. It uses no temporary file,
// because a container may have nowhere to put one.
func streamSnapshot(w io.Writer, write snapshotSource) (storage.SnapshotInfo, error) {
	fromSource, toVerifier := io.Pipe()
	written := make(chan error, 1)
	go func() {
		defer toVerifier.Close()
		written <- write(io.MultiWriter(w, toVerifier))
	}()

	info, verifyErr := storage.VerifySnapshot(fromSource)
	// Let the source finish, because its error explains more than a truncated snapshot does.
	_, _ = io.Copy(io.Discard, fromSource)
	if err := <-written; err != nil {
		return info, err
	}
	return info, verifyErr
}

// saveSnapshot saves a snapshot in the named file. It writes a temporary file in the same
// directory, reads that file back to verify it, and renames it into place unless check objects.
func saveSnapshot(name string, write snapshotSource, check func(storage.SnapshotInfo) error) (info storage.SnapshotInfo, err error) {
	dir := filepath.Dir(name)
	f, err := os.CreateTemp(dir, "."+filepath.Base(name)+".*") // mode 0600
	if e, ok := errors.AsType[*os.PathError](err); ok {
		e.Path = dir // the temporary name would mean nothing to the user
	}
	if err != nil {
		return info, err
	}
	defer func() {
		err = errors.Join(err, f.Close())
		if err != nil {
			os.Remove(f.Name())
		}
	}()

	// Sync and verify before the rename, so that a good backup is never replaced by a bad one.
	if err := write(f); err != nil {
		return info, err
	}
	if err := f.Sync(); err != nil {
		return info, err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return info, err
	}
	if info, err = storage.VerifySnapshot(f); err != nil {
		return info, err
	}
	if err := check(info); err != nil {
		return info, err
	}
	return info, atomicfile.Rename(f.Name(), name)
}
