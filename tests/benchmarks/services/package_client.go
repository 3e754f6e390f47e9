package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// runKeyClient is the packageClient for the Go package, or for the bare alias.
func runKeyClient(args []string, isBare bool) error {
	if len(args) != 4 {
		return errors.New("a client takes DIR KEY TASKS SECONDS")
	}
	dir, fixedKey := args[0], args[1]
	tasks, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	duration, err := time.ParseDuration(args[3] + "s")
	if err != nil {
		return err
	}
	locks, err := client.OpenLocks(dir, client.LocksOptions{})
	if err != nil {
		return err
	}

	var count atomic.Int64
	pid := os.Getpid()
	lockNextKey := func() error {
		key := fmt.Sprint(pid, "-", count.Add(1))
		if fixedKey != "" {
			key = fixedKey
		}
		if isBare {
			return openAndClose(dir + "/" + key + "@ex,create,nodlckwt,wait=30s")
		}
		return locks.Do(context.Background(), key, client.LockOptions{Timeout: 30 * time.Second},
			func(context.Context, *client.KeyLock) error { return nil })
	}

	fmt.Println("ready")
	if _, err := fmt.Scanln(); err != nil {
		return err
	}
	end := time.Now().Add(duration)
	errs := make([]error, tasks)
	var group sync.WaitGroup
	for i := range tasks {
		group.Go(func() {
			for errs[i] == nil && time.Now().Before(end) {
				errs[i] = lockNextKey()
			}
		})
	}
	group.Wait()
	fmt.Println(count.Load())
	_, err = io.ReadAll(os.Stdin)
	return errors.Join(append(errs, err)...)
}

func openAndClose(alias string) error {
	for {
		fd, err := syscall.Open(alias, syscall.O_RDONLY, 0)
		if err == nil {
			return syscall.Close(fd)
		}
		if err != syscall.EINTR {
			return fmt.Errorf("open %s: %w", alias, err)
		}
	}
}
