package discovery

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
)

const (
	// maxRecoveryInterval makes a server that starts or recovers appear soon, even with a long TTL.
	maxRecoveryInterval = time.Second
	// outputDelay limits the wait for the output of a process that has outlived its check.
	outputDelay = 100 * time.Millisecond
	// maxCheckOutput is how many bytes of a failed check's standard error are shown.
	maxCheckOutput = 200
)

// A healthCheck is the shell command of --check.
//
// A check starts a quarter of the TTL after the previous one has started, or when that has ended,
// and may take half the TTL. A server that fails just after one check has looked at it is therefore
// found out within the TTL, and so two results are less than a TTL apart.
type healthCheck struct {
	script      string
	ttl         time.Duration
	maxFailures int // this many in a row make a healthy member unhealthy
}

// repeat sends nil after each check while the member is healthy, and otherwise the check's error,
// until ctx is done.
func (c *healthCheck) repeat(ctx context.Context, results chan<- error) {
	failureCount := c.maxFailures // a server is unhealthy until its first success
	for {
		start := time.Now()
		interval := c.ttl / 4
		err := c.run(ctx)
		if err == nil {
			failureCount = 0
		} else {
			failureCount++
			interval = min(interval, maxRecoveryInterval)
		}
		if failureCount < c.maxFailures {
			err = nil
		}

		select {
		case results <- err:
		case <-ctx.Done():
			return
		}
		if !pause(ctx, interval-time.Since(start)) {
			return
		}
	}
}

// run runs the check once. It does not wait for a check that it has killed, because one that is
// blocked on a hung file system cannot exit.
func (c *healthCheck) run(ctx context.Context) error {
	child, stderr, err := c.start()
	if err != nil {
		return fmt.Errorf("the check cannot be started: %w", err)
	}
	defer stderr.Close()
	output := make(chan string, 1)
	go func() { output <- readHead(stderr) }()

	select {
	case result := <-child.Exited:
		if result == nil {
			return nil
		}
		code := exit.Code(result)
		_ = stderr.SetReadDeadline(time.Now().Add(outputDelay)) // a pipe supports deadlines
		if text := <-output; text != "" {
			return fmt.Errorf("the check failed (exit status %d): %s", code, text)
		}
		return fmt.Errorf("the check failed (exit status %d)", code)
	case <-time.After(c.ttl / 2):
	case <-ctx.Done():
	}
	child.Terminate()
	return fmt.Errorf("the check did not finish within %v", c.ttl/2)
}

// start also returns the pipe with the check's standard error.
func (c *healthCheck) start() (_ *supervise.Child, stderr *os.File, _ error) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, nil, err
	}
	defer null.Close()
	stderr, writer, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer writer.Close()

	child, err := supervise.Start(supervise.Command{
		Binary: "/bin/sh", Argv: []string{"/bin/sh", "-c", c.script}, Stdin: null, Stdout: null, Stderr: writer,
		TerminatesChildren: true, // they would pile up
	})
	if err != nil {
		stderr.Close()
		return nil, nil, err
	}
	return child, stderr, nil
}

// readHead reads to the end or the first error, and returns the first maxCheckOutput bytes.
func readHead(r io.Reader) string {
	head, _ := io.ReadAll(io.LimitReader(r, maxCheckOutput))
	_, _ = io.Copy(io.Discard, r)
	return strings.TrimSpace(string(head))
}
