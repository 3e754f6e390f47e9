package invite

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// unit is the daemon's systemd unit.
const unit = "lockfs.service"

// serviceState is the state of the daemon's systemd unit.
type serviceState struct {
	isEnabled bool
	isRunning bool // includes starting
	hasFailed bool // exited with an error; may be about to restart
	pid       int  // the daemon's PID, or 0
}

// systemctl runs systemctl(1) with args on the daemon's unit, and returns its output.
func systemctl(args ...string) (string, error) {
	cmd := exec.Command("systemctl", append(args, unit)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // shield it from Ctrl-C
	out, err := cmd.CombinedOutput()
	if err != nil {
		reason, _, _ := strings.Cut(strings.TrimSpace(string(out))+"\n", "\n")
		return "", &exit.Error{What: strings.TrimSuffix(fmt.Sprintf("systemctl %s: %v: %s", args[0], err, reason), ": "), Code: exit.Unavailable}
	}
	return string(out), nil
}

// controlService runs a systemctl command that changes the unit's state, without prompting for a
// password.
func controlService(args ...string) error {
	_, err := systemctl(append(args, "--no-ask-password")...)
	return err
}

// readService returns the unit's state. It fails if systemd is not running or has not loaded the
// unit.
func readService() (serviceState, error) {
	const withoutService = "pass --no-start, and start the daemon yourself"
	out, err := systemctl("show", "--property=LoadState,ActiveState,SubState,UnitFileState,MainPID")
	properties := map[string]string{}
	for _, line := range strings.Fields(out) {
		key, value, _ := strings.Cut(line, "=")
		properties[key] = value
	}

	switch load := properties["LoadState"]; {
	case err != nil:
		return serviceState{}, &exit.Error{What: "systemd is not responding (" + err.Error() + ")", Do: withoutService, Code: exit.Unavailable}
	case load == "": // in a chroot, systemctl succeeds without doing anything
		return serviceState{}, &exit.Error{What: "systemd is not responding", Do: withoutService, Code: exit.Unavailable}
	case load != "loaded":
		return serviceState{}, &exit.Error{What: "the unit " + unit + " is " + load, Do: "install or unmask it, or " + withoutService,
			Code: exit.Unavailable}
	}

	pid, _ := strconv.Atoi(properties["MainPID"]) // 0 if there is none
	active := properties["ActiveState"]
	return serviceState{
		isEnabled: properties["UnitFileState"] == "enabled", isRunning: active != "inactive" && active != "failed",
		hasFailed: active == "failed" || properties["SubState"] == "auto-restart", pid: pid,
	}, nil
}

// serviceFailure returns the error for a failed service. It includes the last error message that
// the daemon has written to the journal since the given time.
func serviceFailure(since time.Time) error {
	e := &exit.Error{What: "the daemon has failed", Do: "see journalctl --unit lockfs", Code: exit.Unavailable}
	_ = exec.Command("journalctl", "--sync").Run() // otherwise the last lines may be missing
	out, _ := exec.Command("journalctl", "--unit", unit, "--since", fmt.Sprint("@", since.Unix()), "--output", "cat").Output()
	for line := range strings.Lines(string(out)) {
		if message, isError := strings.CutPrefix(line, "lockfs: "); isError {
			e.What, e.Do = "the daemon has failed: "+strings.TrimSpace(message), ""
		}
	}
	return e
}
