package daemon

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/fence"
	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/cmd/internal/fence/watchdog"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd/state"
)

// prepareFencing creates the guard client, and checks that the watchdog is usable with the given
// session TTL. The data directory must exist.
func (d *daemon) prepareFencing(sessionTTL time.Duration) error {
	o := &d.o.Fence
	d.reportLastReset() // must come first, because a new guard overwrites the record
	d.fence = fence.NewClient(fence.Config{
		DataDir: d.o.DataDir, Cgroups: o.Cgroups, Commands: o.Commands, Watchdog: o.Watchdog,
		LogFormat: d.o.LogFormat, Logger: d.log, IsServing: func() bool { return d.isServing() && !d.handoverSource.IsCommitted() },
	})

	if err := d.prepareDefaultFence(sessionTTL); err != nil {
		return &exit.Error{Op: "mount", Path: "--default-fence", What: err.Error(), Code: exit.OS}
	}

	err := d.fence.CheckWatchdog(sessionTTL)
	if err == nil {
		return nil
	}
	e := &exit.Error{Op: "mount", Path: "--watchdog " + o.Watchdog, What: err.Error(), Code: exit.NoInput}
	if errors.Is(err, watchdog.ErrBusy) {
		e.Code = exit.Unavailable
	}
	return e
}

func (d *daemon) prepareDefaultFence(sessionTTL time.Duration) error {
	if !d.o.Fence.IsDefaultOn || len(d.o.Mounts) == 0 {
		return nil
	}
	if err := d.fence.EnableDefaultFence(sessionTTL); err != nil {
		return err
	}
	if !d.isReloaded {
		d.fence.InheritHolders()
	}
	return nil
}

// defaultFenceFields returns the fields of .lockfs/status that describe the default fence.
func (d *daemon) defaultFenceFields() []fs.StatusField {
	s := d.fence.DefaultStatus()
	if !s.IsOn {
		return []fs.StatusField{{Key: "default-fence", Value: "off"}}
	}
	facts := []fs.StatusField{{Key: "default-fence", Value: "on"}, {Key: "default-guard-pid", Value: strconv.Itoa(s.GuardPID)}}
	var gaps []string
	if s.Unreachable > 0 {
		gaps = append(gaps, fmt.Sprintf("the daemon cannot see or signal the holders of %d locks, which would keep running after a loss", s.Unreachable))
	}
	if d.host.UnrecordedCount() > 0 {
		gaps = append(gaps, "some holders were not recorded, because /dev/shm was full")
	}
	if d.fence.LacksStandby() {
		gaps = append(gaps, "holders would keep running after a crash of the daemon's container; run lockfs standby in a second one")
	}
	if gaps != nil {
		facts = append(facts, fs.StatusField{Key: "default-fence-gap", Value: strings.Join(gaps, "; ")})
	}
	return facts
}

// findSessionTTL returns the shorter of --session-ttl and the TTL of the host's existing session.
// The existing session matters because it keeps its TTL across a reload.
func (d *daemon) findSessionTTL(v *state.View, host string) time.Duration {
	ttl := d.o.SessionTTL
	for s := range v.Sessions() {
		if s.Host == host {
			ttl = min(ttl, s.TTL)
		}
	}
	return ttl
}

// reportLastReset loads the guard's record of the last time that the machine went down with its
// watchdog armed. If this is the daemon's first start since then, it also logs the record.
func (d *daemon) reportLastReset() {
	r, isNew := guard.LastReset(d.o.DataDir)
	if r == nil {
		return
	}
	d.lastReset = fs.StatusField{Key: "last-reset", Value: r.String(), PublicValue: r.Time.UTC().Format(time.RFC3339)}
	if isNew {
		d.log.Error("this machine went down while its watchdog was armed for a fenced lock", "why", r.Reason, "path", r.Path, "pid", r.PID,
			"comm", r.Comm, "recorded", timeText(r.Time), "device", r.Device, "driver_reports_reset", watchdog.HasReset(r.Device))
	}
}

// fenceFields returns the fencing fields of .lockfs/status.
func (d *daemon) fenceFields() []fs.StatusField {
	s := d.fence.Status()
	facts := []fs.StatusField{
		{Key: "fence", Value: s.Capability}, {Key: "fence-holders", Value: strconv.Itoa(s.Holders)},
		{Key: "fence-kills", Value: strconv.FormatUint(s.Kills, 10)}, d.lastReset,
	}
	facts = append(facts, d.defaultFenceFields()...)

	if s.Capability == "none" {
		facts = append(facts, fs.StatusField{Key: "fence-obstacle", Value: s.Reason})
	}
	if missing := d.fence.MissingCgroups(); missing != nil {
		facts = append(facts, fs.StatusField{Key: "fence-missing-cgroups", Value: strings.Join(missing, ",")})
	}
	if s.GuardPID != 0 {
		facts = append(facts, fs.StatusField{Key: "guard-pid", Value: strconv.Itoa(s.GuardPID)})
	}
	if d.o.Fence.Watchdog == "" {
		return facts
	}

	watchdogState := "idle"
	if s.IsDisarmed {
		watchdogState = "disarmed"
	} else if s.IsArmed {
		watchdogState = "armed"
	}
	return append(facts, fs.StatusField{Key: "watchdog", Value: d.o.Fence.Watchdog}, fs.StatusField{Key: "watchdog-state", Value: watchdogState},
		fs.StatusField{Key: "watchdog-timeout", Value: s.WatchdogTimeout.String()})
}

// fenceCapability returns the strongest fence that this host supports, or "" if fencing is not set
// up yet.
func (d *daemon) fenceCapability() string {
	if d.fence == nil {
		return ""
	}
	return d.fence.Status().Capability
}

// A maintenanceRequest notifies a daemon that guard.SetMaintenance has disarmed or rearmed the
// watchdog. The daemon responds by sending the request back.
type maintenanceRequest struct{ IsDisarmed bool }

// noteMaintenance handles a notification that the watchdog was disarmed for maintenance, or
// rearmed. It rereads the watchdog's state from disk, and announces which kinds of fence this host
// supports. A host with a disarmed watchdog refuses locks that have a `reset` fence.
func (d *daemon) noteMaintenance(r *maintenanceRequest) {
	d.fence.ReadMaintenance()
	d.log.Info("the watchdog was changed by command", "disarmed", r.IsDisarmed)
	d.node.AnnounceFence()
}

// WatchdogCommand returns `lockfs watchdog`.
func WatchdogCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watchdog [FLAGS] disarm|arm",
		Short: "keep the watchdog from resetting this machine during maintenance",
		Long: `watchdog disarm disables this host's watchdog (lockfs mount --watchdog) until you run watchdog arm,
even across restarts and reboots. While it is disarmed, the host refuses new locks that have the
reset fence. Existing holders are still killed if they lose their locks, but one that does not die
keeps running alongside the next holder. lockfs status shows the current state.

watchdog locates the host through its data directory, and works even while the daemon is suspended
or not running.`,
		Example: `  lockfs watchdog disarm
  lockfs watchdog arm --config /etc/lockfs/lockfs.toml`,
		Annotations: map[string]string{"exit": `  0    success
  64   invalid command line, environment or configuration file
  66   the data directory cannot be used
  69   the guard is not responding`},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || (args[0] != "disarm" && args[0] != "arm") {
				return exit.Usagef("watchdog", "expected disarm or arm")
			}
			return nil
		},
	}

	data := settings.DataDirFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		dir, err := data()
		if err != nil {
			return err
		}
		r := maintenanceRequest{IsDisarmed: args[0] == "disarm"}
		if err := guard.SetMaintenance(dir, r.IsDisarmed); errors.Is(err, guard.ErrNoResponse) {
			return &exit.Error{Op: "watchdog", What: err.Error(), Do: "try again", Code: exit.Unavailable}
		} else if err != nil {
			return &exit.Error{Op: "watchdog", Path: dir, What: err.Error(), Do: "pass the daemon's --data-dir or --config, as its user", Code: exit.NoInput}
		}
		if err := sendMaintenance(dir, &r); err != nil && !errors.Is(err, socket.ErrNoDaemon) {
			output.Linef(cmd.ErrOrStderr(), "lockfs: watchdog: done, but the daemon is not responding: %v", err)
		}
		return nil
	}
	return cmd
}

// maintenanceTimeout limits how long `lockfs watchdog` waits for the daemon to acknowledge a
// maintenanceRequest. Giving up is harmless, because a suspended daemon still reads the request
// when it resumes.
const maintenanceTimeout = 2 * time.Second

func sendMaintenance(dir string, r *maintenanceRequest) error {
	c, err := socket.Dial(dir)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(maintenanceTimeout)) // if this fails, so does Send
	if err := c.Send(request{Maintenance: r}); err != nil {
		return err
	}
	return c.Receive(new(maintenanceRequest))
}
