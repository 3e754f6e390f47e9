package harness

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
)

// This file implements the daemon that the test binary becomes when StartHosts re-executes it. The
// daemon serves the mounts of one or more hosts that share an in-memory log.

const (
	// mountsEnv makes the test binary act as a daemon. It lists the mounts to serve as VIEW:DIR,
	// with commas between the mounts of a host and semicolons between hosts.
	mountsEnv = "LOCKFS_TEST_MOUNTS"

	// ttlEnv names the environment variable that sets the session TTL of all hosts that this test
	// daemon simulates. A nonzero TTL passed to StartHosts overrides it.
	ttlEnv = "LOCKFS_TEST_TTL"

	// takeOverEnv sets an interval at which the daemon repeatedly reloads its hosts and mounts.
	// This turns any test into a test of reloads.
	takeOverEnv = "LOCKFS_TEST_TAKE_OVER"
)

// Commands that the test sends to the daemon's standard input, each followed by a host number. The
// daemon prints commandDoneLine when a command has completed.
const (
	disconnectLog = "disconnect-log"
	reconnectLog  = "reconnect-log"
	holdLog       = "hold-log"
	restoreLog    = "restore-log"
	suspendMounts = "suspend-mounts"
	takeOver      = "take-over"

	commandDoneLine = "done"
)

// opTimeout is how long an operation waits for a quorum before it fails.
var opTimeout = 2 * time.Second * timeScale

// testBinaryCommand returns a command that re-executes the test binary as a daemon. It also
// connects d.stdin to the daemon's standard input, for sending commands.
func (d *Daemon) testBinaryCommand() *exec.Cmd {
	d.t.Helper()
	self, err := os.Executable()
	if err != nil {
		d.t.Fatal(err)
	}

	cmd := exec.Command(self)
	hosts := strings.Join(d.mounts, ",")
	for _, p := range d.otherHosts {
		hosts += ";" + strings.Join(p.mounts, ",")
	}
	cmd.Env = append(os.Environ(), mountsEnv+"="+hosts)
	if d.sessionTTL != 0 {
		cmd.Env = append(cmd.Env, ttlEnv+"="+d.sessionTTL.String())
	}

	if d.stdin, err = cmd.StdinPipe(); err != nil {
		d.t.Fatal(err)
	}
	d.commandDone = make(chan struct{}, 1)
	return cmd
}

// runDaemon serves hosts until it receives SIGTERM or SIGINT, or the test closes its standard
// input. It returns the exit code.
func runDaemon(hosts []string) int {
	level := slog.LevelInfo
	if os.Getenv("LOCKFS_TEST_DEBUG") != "" {
		level = slog.LevelDebug
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level}))
	if err := serveHosts(hosts, logger); err != nil {
		logger.Error("the daemon exits", "err", err)
		return 1
	}
	return 0
}

func serveHosts(hosts []string, logger *slog.Logger) error {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT)

	log := lockdtest.New()
	defer log.Close()
	log.StartExpiringSessions()

	served := make([]*servedHost, 0, len(hosts))
	defer func() {
		for _, s := range served {
			s.close(logger)
		}
	}()
	for i, mounts := range hosts {
		name := fmt.Sprintf("host%d", i+1)
		s, err := startServedHost(log, name, logger.With("host", name), strings.Split(mounts, ","))
		if s != nil {
			served = append(served, s)
		}
		if err != nil {
			return err
		}
	}
	fmt.Println("ready")

	commands := make(chan string)
	go func() {
		defer close(commands)
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			commands <- in.Text()
		}
	}()

	interval, err := durationOf(takeOverEnv)
	if err != nil {
		return err
	}
	var takeOvers <-chan time.Time
	if interval > 0 {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		takeOvers = ticker.C
	}

	for {
		select {
		case <-stop:
			return nil
		case <-takeOvers:
			for _, s := range served {
				if err := s.takeOver(); err != nil {
					logger.Info("no take-over", "err", err)
				}
			}
		case line, ok := <-commands:
			if !ok {
				return nil // the test has ended
			}
			var command string
			var host int
			if _, err := fmt.Sscan(line, &command, &host); err != nil || host < 1 || host > len(served) {
				return fmt.Errorf("invalid command %q", line)
			}
			logger.Info("command of the test", "command", command, "host", host)
			if err := served[host-1].runCommand(command); err != nil {
				return err
			}
			fmt.Println(commandDoneLine)
		}
	}
}

// servedHost is one host of the in-memory daemon, together with its mounts.
type servedHost struct {
	link   *lockdtest.Link // the host's connection to the log
	config lockd.Config
	host   *lockd.Host
	mounts []*fs.Mounted

	isSuspended bool // the mounts are suspended in preparation for a reload
}

func startServedHost(log *lockdtest.Log, name string, logger *slog.Logger, mounts []string) (*servedHost, error) {
	ttl, err := durationOf(ttlEnv)
	if err != nil {
		return nil, err
	}

	s := &servedHost{link: log.NewLink()}
	s.config = lockd.Config{
		Name: name, Log: s.link, Logger: logger, SessionTTL: ttl, OpTimeout: opTimeout,
		UID: uint32(os.Getuid()), GID: uint32(os.Getgid()),
	}
	s.host = lockd.New(s.config)
	s.link.Attach(s.host)
	shared := fs.NewHostMounts(s.host)

	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := s.host.Start(ctx); err != nil {
		return s, err
	}

	for _, mount := range mounts {
		name, point, _ := strings.Cut(mount, ":")
		view, ok := fs.ParseMountView(name)
		if !ok {
			return s, fmt.Errorf("no view %q", name)
		}
		m, err := fs.Mount(fs.MountOptions{
			Options:    fakeClusterOptions(fs.Options{Host: s.host, MountView: view, HostMounts: shared, Logger: logger}),
			MountPoint: point,
			AllowOther: true,
		})
		if err != nil {
			return s, err
		}
		s.mounts = append(s.mounts, m)
	}
	return s, nil
}

// durationOf parses the named environment variable as a duration. It returns 0 if it is unset.
func durationOf(name string) (time.Duration, error) {
	text := os.Getenv(name)
	if text == "" {
		return 0, nil
	}
	return time.ParseDuration(text)
}

// runCommand executes a command that the test sent on standard input.
func (s *servedHost) runCommand(command string) error {
	switch command {
	case disconnectLog, reconnectLog:
		s.link.SetPartitioned(command == disconnectLog)
		s.link.SetDeliveryPaused(command == disconnectLog)
	case holdLog:
		s.link.SetDeliveryPaused(true)
	case restoreLog:
		s.link.Restore()
	case suspendMounts:
		return s.suspendMounts()
	case takeOver:
		return s.takeOver()
	default:
		return fmt.Errorf("no command %q", command)
	}
	return nil
}

// close unmounts the host's mounts and stops the host. Errors are only logged, because a host that
// is disconnected from the log is expected to fail to close its session.
func (s *servedHost) close(logger *slog.Logger) {
	for _, m := range s.mounts {
		if err := m.Close(); err != nil {
			logger.Warn("cannot unmount", "err", err)
		}
	}
	if err := s.host.Close(); err != nil {
		logger.Warn("cannot stop the host", "err", err)
	}
}

// fakeClusterOptions fills in stand-ins for the mount options that the real daemon gets from
// package cluster. The host list is derived from the sessions, a snapshot is the serialized state,
// and control commands are echoed back.
func fakeClusterOptions(o fs.Options) fs.Options {
	o.Hosts = func() (hosts []fs.HostStatus) {
		for s := range o.Host.View().Sessions() {
			hosts = append(hosts, fs.HostStatus{Name: s.Host, Facts: []fs.StatusField{{Key: "session", Value: strconv.FormatUint(s.ID, 10)}}})
		}
		return hosts
	}
	o.Snapshot = func(w io.Writer) error {
		_, err := o.Host.View().WriteTo(w)
		return err
	}
	o.Control = func(_ context.Context, line string) (string, error) { return "received " + line, nil }
	return o
}
