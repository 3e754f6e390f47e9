package daemon

import (
	"encoding/json"
	"errors"
)

// runDrainCommand executes the control command `drain ACTION`. The response is a lockd.DrainReport
// as JSON. For `drain end`, it describes the drain that was ended.
func (d *daemon) runDrainCommand(action string) (string, error) {
	report := d.host.DrainReport()
	switch action {
	case "begin":
		if err := d.host.BeginDrain(); err != nil {
			return "", errors.New("the daemon is already shutting down")
		}
		if !report.IsDraining {
			d.log.Info("this host is draining, and refuses newcomers until a restart or lockfs drain --end")
		}
		report = d.host.DrainReport()
	case "end":
		if d.host.EndDrain() {
			d.log.Info("the drain has ended")
		}
	case "status":
		if d.host.IsShuttingDown() { // it has taken locks away, so an empty list would prove nothing
			return "", errors.New("the daemon is shutting down")
		}
	default:
		return "", errors.New("no such command; drain is followed by begin, status or end")
	}
	answer, err := json.Marshal(report)
	return string(answer), err
}
