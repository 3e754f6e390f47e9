package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// A keyClient is the packageClient for the Go package, or for the bare alias.
type keyClient struct {
	dir, fixedKey string
	tasks         int
	seconds       float64
	rate, hold    float64
	locks         *client.Locks // nil for the bare alias

	keyPrefix string
	count     atomic.Int64
}

func runKeyClient(args []string, isBare bool) error {
	if len(args) != 6 {
		return errors.New("a client takes DIR KEY TASKS SECONDS RATE HOLD")
	}
	c := &keyClient{dir: args[0], fixedKey: args[1], keyPrefix: fmt.Sprint(os.Getpid(), "-")}
	if _, err := fmt.Sscan(strings.Join(args[2:], " "), &c.tasks, &c.seconds, &c.rate, &c.hold); err != nil {
		return err
	}
	locks, err := client.OpenLocks(c.dir, client.LocksOptions{})
	if err != nil {
		return err
	}
	if !isBare {
		c.locks = locks
	}

	fmt.Println("ready")
	if _, err := fmt.Scanln(); err != nil {
		return err
	}
	end := time.Now().Add(inSeconds(c.seconds))
	errs := make([]error, c.tasks)
	waits := make([][]any, c.tasks)
	var group sync.WaitGroup
	for i := range c.tasks {
		group.Go(func() { waits[i], errs[i] = c.lockUntil(end) })
	}
	group.Wait()
	fmt.Println(append([]any{c.count.Load()}, slices.Concat(waits...)...)...)
	_, err = io.ReadAll(os.Stdin)
	return errors.Join(append(errs, err)...)
}

func inSeconds(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

// lockUntil runs one task, and returns its waits in microseconds.
func (c *keyClient) lockUntil(end time.Time) (waits []any, err error) {
	if c.rate == 0 {
		for err == nil && time.Now().Before(end) {
			err = c.lockNextKey(func() {})
		}
		return nil, err
	}

	pause := func() time.Duration { return inSeconds(rand.ExpFloat64() * float64(c.tasks) / c.rate) }
	for due := time.Now().Add(pause()); err == nil && due.Before(end); due = due.Add(pause()) {
		start := due
		if early := time.Until(due); early > 0 {
			time.Sleep(early)
			start = time.Now()
		}
		err = c.lockNextKey(func() {
			waits = append(waits, time.Since(start).Microseconds())
			time.Sleep(inSeconds(c.hold))
		})
	}
	return waits, err
}

func (c *keyClient) lockNextKey(work func()) error {
	key := cmp.Or(c.fixedKey, c.keyPrefix+strconv.FormatInt(c.count.Add(1), 10))
	if c.locks == nil {
		return holdAlias(c.dir+"/"+key+"@ex,create,key,nodlckwt,wait=30s", work)
	}
	return c.locks.Do(context.Background(), key, client.LockOptions{Timeout: 30 * time.Second},
		func(context.Context, *client.KeyLock) error {
			work()
			return nil
		})
}

func holdAlias(alias string, work func()) error {
	for {
		fd, err := syscall.Open(alias, syscall.O_RDONLY, 0)
		if err == nil {
			work()
			return syscall.Close(fd)
		}
		if err != syscall.EINTR {
			return fmt.Errorf("open %s: %w", alias, err)
		}
	}
}
