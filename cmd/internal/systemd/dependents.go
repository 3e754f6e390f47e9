package systemd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// A unit that needs the mount must stop before the daemon does, and start again with the next
// daemon. systemd can stop it, but then forgets about it. It also forgets units that were waiting
// for a daemon whose first start failed. lockfs.service therefore does both steps itself, and
// records the units' names in between.

// stoppedFile is the file in which `lockfs dependents stop` lists the units that `lockfs dependents
// start` should start later. Each line has a unit's name and its UnitFileState.
const stoppedFile = "/run/lockfs-dependents"

// DependentsCommand returns `lockfs dependents`, a hidden command that only lockfs.service uses.
func DependentsCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "dependents", Short: "stop and start the units that depend on a mount (used by lockfs.service)", Hidden: true}
	cmd.AddCommand(&cobra.Command{
		Use: "stop MOUNTUNIT…", Short: "stop the dependent units, and record which ones should be running", Args: cobra.MinimumNArgs(1), Hidden: true,
		RunE: func(_ *cobra.Command, mounts []string) error { return stopDependents(mounts) },
	}, &cobra.Command{
		Use: "start", Short: "start the recorded units", Args: cobra.NoArgs, Hidden: true,
		RunE: func(*cobra.Command, []string) error { return startDependents() },
	})
	return cmd
}

// A unit holds the properties of a systemd unit, as printed by `systemctl show`.
type unit map[string]string

// dependencyKinds names the unit properties that list a unit's dependents, which systemd stops
// whenever it stops the unit.
var dependencyKinds = []string{"RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"}

func (u unit) isUp() bool { return u["ActiveState"] != "inactive" && u["ActiveState"] != "failed" }

// shouldRun reports whether a unit that depends on the mount should be started again once the
// daemon has restarted. In general, it should if it is running or has a pending start job
// (isWaiting).
//
// A oneshot unit that has already started is an exception, because it would do its work twice. It
// is still restarted if it has finished and has an ExecStop, which undoes that work when the unit
// is stopped. It is also restarted if systemd was about to retry it.
func (u unit) shouldRun(isWaiting bool) bool {
	switch state := u["ActiveState"]; {
	case state == "failed" && strings.HasSuffix(u["Id"], ".path"): // it failed on a dead daemon's mount
		return true
	case state != "inactive" && u["Type"] != "oneshot" && u["ExecMainStatus"] == strconv.Itoa(exit.Lost): // lockfs run has already lost its lock
		return true
	case !u.isUp(), state == "deactivating":
		return isWaiting
	}
	isUndoneByStop := u["ActiveState"] == "active" && u["ExecStop"] != ""
	return u["Type"] != "oneshot" || isUndoneByStop || u["SubState"] == "auto-restart"
}

func stopDependents(mounts []string) error {
	defer extendTimeout()()
	units, err := findDependents(mounts)
	if err != nil || len(units) == 0 {
		return err
	}

	jobs, err := systemctl("list-jobs", "--no-legend", "--plain", "--full")
	if err != nil {
		return err
	}
	jobOf := map[string]string{}
	for line := range strings.Lines(jobs) {
		if words := strings.Fields(line); len(words) > 2 {
			jobOf[words[1]] = words[2]
		}
	}

	var remembered string
	var up []string
	for _, u := range units {
		if job := jobOf[u["Id"]]; job != "stop" && u.shouldRun(job == "start" || job == "restart") {
			remembered += u["Id"] + " " + u["UnitFileState"] + "\n"
		}
		if u.isUp() {
			up = append(up, u["Id"])
		}
	}

	err = appendToFile(stoppedFile, remembered)
	if len(up) > 0 {
		_, stopErr := systemctl(slices.Concat([]string{"stop", "--"}, up)...)
		err = errors.Join(err, stopErr)
	}
	return err
}

// findDependents returns the units that depend on any of the mount units, directly or indirectly.
func findDependents(mounts []string) (found []unit, err error) {
	seen := append([]string{"lockfs.service"}, mounts...)
	for next := mounts; len(next) > 0; {
		properties := "--property=Id,ActiveState,SubState,Type,UnitFileState,ExecMainStatus,ExecStop," + strings.Join(dependencyKinds, ",")
		text, err := systemctl(slices.Concat([]string{"show", properties, "--"}, next)...)
		if err != nil {
			return nil, err
		}
		next = nil
		for _, u := range parseUnits(text) {
			if !slices.Contains(mounts, u["Id"]) {
				found = append(found, u)
			}
			for _, kind := range dependencyKinds {
				for _, name := range strings.Fields(u[kind]) {
					if name = unquote(name); !slices.Contains(seen, name) {
						seen, next = append(seen, name), append(next, name)
					}
				}
			}
		}
	}
	return found, nil
}

// unquote undoes the quoting that systemctl applies to listed unit names that contain a backslash.
func unquote(name string) string { return strings.ReplaceAll(strings.Trim(name, `"`), `\\`, `\`) }

func parseUnits(text string) (units []unit) {
	for block := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		u := unit{}
		for line := range strings.SplitSeq(block, "\n") {
			key, value, _ := strings.Cut(line, "=")
			u[key] = value
		}
		units = append(units, u)
	}
	return units
}

// extendTimeout keeps extending the stop timeout of lockfs.service until the returned function is
// called. The service first stops the units that depend on its mounts. If it timed out meanwhile,
// those units would lose their locks before their own stop timeouts had expired.
func extendTimeout() (stop func()) {
	const step = 10 * time.Second
	stopped := make(chan struct{})
	go func() {
		for tick := time.Tick(step); ; {
			select {
			case <-tick:
				_ = Notify(fmt.Sprint("EXTEND_TIMEOUT_USEC=", (3 * step).Microseconds())) // on failure, TimeoutStopSec applies
			case <-stopped:
				return
			}
		}
	}()
	return func() { close(stopped) }
}

func startDependents() error {
	text, err := os.ReadFile(stoppedFile)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}

	// Start the units one by one, because some may no longer exist. With --job-mode=fail, a unit
	// that is being stopped stays stopped.
	for _, line := range slices.Compact(slices.Sorted(strings.Lines(string(text)))) {
		name, was, _ := strings.Cut(strings.TrimSpace(line), " ")
		if state, _ := systemctl("show", "--value", "--property=UnitFileState", "--", name); was == "enabled" && state == "disabled\n" {
			continue // the operator has disabled it in the meantime
		}
		verb := "start"
		if strings.HasSuffix(name, ".path") { // systemd may have started it on a dead daemon's mount
			verb = "restart"
		}
		fmt.Fprintln(os.Stderr, "lockfs: starting", name, "again")
		_, startErr := systemctl(verb, "--no-block", "--job-mode=fail", "--", name)
		err = errors.Join(err, startErr)
	}
	return errors.Join(err, os.Remove(stoppedFile))
}

func appendToFile(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

func systemctl(args ...string) (string, error) {
	cmd := exec.Command("systemctl", args...)
	cmd.Stderr = os.Stderr
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET=") // or systemctl would report its own exit code to systemd
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("systemctl %s: %w", strings.Join(args, " "), err)
	}
	return string(out), err
}
