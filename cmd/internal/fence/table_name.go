package fence

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// findTablePrefix returns the start of the paths of all fence tables of a data directory. It is the
// same in every container that has the directory as a volume.
func findTablePrefix(dataDir string) (string, error) {
	var dir unix.Stat_t
	if err := unix.Stat(dataDir, &dir); err != nil {
		return "", &os.PathError{Op: "stat", Path: dataDir, Err: err}
	}
	return fmt.Sprintf("%s%x-%x-", tablePrefix, dir.Dev, dir.Ino), nil
}

// A tableName is what the rest of a fence table's path tells a standby about the daemon. It has the
// form TIME-NAMESPACE-PID-HOST, where the time only makes it unique.
type tableName struct {
	pidNamespace string // in which the table's process IDs are valid
	pid          int    // the daemon's
	host         string // for the history
}

func formatTableName(host string) string {
	return fmt.Sprintf("%x-%s-%d-%s", int64(boottime.Now()), ownPIDNamespace(), os.Getpid(), host)
}

// parseTableName returns the zero value for a table of version 0.13, whose name is only the time.
func parseTableName(text string) tableName {
	parts := strings.SplitN(text, "-", 4)
	if len(parts) < 4 {
		return tableName{}
	}
	pid, _ := strconv.Atoi(parts[2]) // no process has the ID 0
	return tableName{pidNamespace: parts[1], pid: pid, host: parts[3]}
}

// ownPIDNamespace returns the number of this process's PID namespace.
func ownPIDNamespace() string { return strings.Trim(guard.PIDNamespace(), "pid:[]") }
