package recovery

import (
	"fmt"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// changeNamesProgram creates, renames and removes files in DIR until a call fails. The files' names
// start with ID. It prints a line every eight iterations.
//
// Arguments: ID DIR
func changeNamesProgram(args []string) int {
	id, dir, n := args[0], args[1], 0
	return clientproc.Run(func() error {
		n++
		path := filepath.Join(dir, fmt.Sprint(id, ".", n))
		if err := unix.Mknod(path, unix.S_IFREG|0o644, 0); err != nil {
			return err
		}
		if err := unix.Rename(path, path+".moved"); err != nil {
			return err
		}
		if err := unix.Unlink(path + ".moved"); err != nil {
			return err
		}
		if n%8 == 0 {
			clientproc.Print("%d", n)
		}
		return nil
	})
}

// TestKilledUnderNames kills the daemon while twelve clients modify one directory through two
// mounts. The daemon must notify the kernel of each change on behalf of the other mount. Most
// clients, and the daemon itself, are therefore waiting for the kernel's directory lock at any
// moment. All clients must exit, and a new daemon must be able to start.
func TestKilledUnderNames(t *testing.T) {
	t.Parallel()
	const rounds, clients = 6, 12
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: []string{"--session-ttl", ttl.String()}})
	for round := range rounds {
		d.Start()
		name := fmt.Sprint("d", round)
		d.MustRunScript(t, `mkdir $M/`+name)
		var all []*clientproc.Process
		for i := range clients {
			mount := []string{d.LockMount, d.PosixMount}[i%2]
			all = append(all, clientproc.Start(t, "change-names", string(rune('a'+i)), filepath.Join(mount, name)))
		}
		clientproc.WaitForMoreLines(t, 3, all...)

		d.Kill()
		for _, p := range all {
			if errno := clientproc.LastLine(p.Wait()); errno != "ENOTCONN" && errno != "ECONNABORTED" {
				t.Errorf("a client of the dead mount got %s", errno)
			}
		}
		if t.Failed() {
			return
		}
	}
}
