package fs

import (
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// changeMaintenance executes a command that sets or removes a member's reason for maintenance, and
// keeps the record in lockd.MaintenanceStartXattr. A new reason leaves the record alone.
func (xa *xattrs) changeMaintenance(c *lockd.Call, ino uint64, command *statepb.Command) error {
	if _, err := xa.host.Barrier(c); err != nil { // another host may have just ended the maintenance
		return err
	}
	before := xa.host.View().Node(ino)
	if _, err := xa.host.Execute(c, command); err != nil {
		return err
	}

	// The change itself has succeeded, and only the status page needs the record, so ignore errors.
	name := []byte(lockd.MaintenanceStartXattr)
	switch {
	case command.GetRemoveXattr() != nil:
		op := &statepb.RemoveXattr{Ino: ino, Name: name}
		_, _ = xa.host.Execute(c, &statepb.Command{Op: &statepb.Command_RemoveXattr{RemoveXattr: op}})
	case before == nil || !before.IsInMaintenance():
		op := &statepb.SetXattr{Ino: ino, Name: name, Value: time.Now().UTC().AppendFormat(nil, time.RFC3339Nano)}
		_, _ = xa.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	}
	return nil
}
