package fence

import (
	"fmt"
	"os"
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
// form TIME-NAMESPACE-HOST, where the time only makes it unique.
type tableName struct {
	pidNamespace string // in which the table's process IDs are valid
	host         string // for the history
}

func formatTableName(host string) string {
	return fmt.Sprintf("%x-%s-%s", int64(boottime.Now()), ownPIDNamespace(), host)
}

// parseTableName returns the zero value for a table of version 0.13, whose name is only the time.
func parseTableName(text string) tableName {
	_, rest, _ := strings.Cut(text, "-")
	pidNamespace, host, _ := strings.Cut(rest, "-")
	return tableName{pidNamespace: pidNamespace, host: host}
}

// ownPIDNamespace returns the number of this process's PID namespace.
func ownPIDNamespace() string { return strings.Trim(guard.PIDNamespace(), "pid:[]") }
