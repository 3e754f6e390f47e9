package discovery

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

const (
	// maxRecoveryInterval makes a server that starts or recovers appear soon, even with a long TTL.
	maxRecoveryInterval = time.Second
	// outputDelay limits the wait for the output of a process that a check has left behind.
	outputDelay = 100 * time.Millisecond
	// maxCheckOutput is how many bytes of a failed check's standard error are shown.
	maxCheckOutput = 200
)

// A healthCheck is the shell command of --check.
//
// A check starts a quarter of the TTL after the previous one has started, or when that has ended,
// and may take half the TTL. A server that fails just after one check has looked at it is therefore
// found out within the TTL, and so two successes are less than a TTL apart.
type healthCheck struct {
	script string
	ttl    time.Duration
}

// repeat sends the result of each check, until ctx is done.
func (c *healthCheck) repeat(ctx context.Context, results chan<- error) {
	for {
		start := time.Now()
		err := c.run(ctx)
		select {
		case results <- err:
		case <-ctx.Done():
			return
		}

		interval := c.ttl / 4
		if err != nil {
			interval = min(interval, maxRecoveryInterval)
		}
		if !pause(ctx, interval-time.Since(start)) {
			return
		}
	}
}

// run runs the check once. It does not wait for a check that it has killed, because one that is
// blocked on a hung file system cannot exit.
func (c *healthCheck) run(ctx context.Context) error {
	var stderr outputHead
	cmd := exec.Command("/bin/sh", "-c", c.script)
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = outputDelay
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("the check cannot be started: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()

	timeout := c.ttl / 2
	select {
	case err := <-ended:
		if err == nil || errors.Is(err, exec.ErrWaitDelay) {
			return nil
		}
		if text := strings.TrimSpace(string(stderr)); text != "" {
			return fmt.Errorf("the check failed (%w): %s", err, text)
		}
		return fmt.Errorf("the check failed (%w)", err)
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have just exited
	return fmt.Errorf("the check did not finish within %v", timeout)
}

// An outputHead keeps the first maxCheckOutput bytes that are written to it.
type outputHead []byte

func (h *outputHead) Write(data []byte) (int, error) {
	room := maxCheckOutput - len(*h)
	*h = append(*h, data[:min(len(data), room)]...)
	return len(data), nil
}
