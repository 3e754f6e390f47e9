package apps

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
)

// runGoEntryPoints takes a lock in each of Go's ways at once; see [entryPoint].
func runGoEntryPoints(args []string) int {
	locks, err := client.OpenLocks(args[0], client.LocksOptions{KeepValues: true})
	if err != nil {
		log.Fatal(err)
	}
	var all sync.WaitGroup
	for _, name := range args[3:] {
		all.Go(goHolder{locks: locks, dir: args[0], logs: args[1], behavior: args[2], name: name}.run)
	}
	all.Wait()
	return 0
}

type goHolder struct {
	locks                     *client.Locks
	dir, logs, behavior, name string
}

func (h goHolder) run() {
	timeout := time.Hour
	if h.behavior == "impatient" {
		timeout = 5 * time.Second
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	switch err := h.lockAndWork(ctx); {
	case err == nil:
		h.note("ended:ok")
	case errors.Is(err, context.DeadlineExceeded):
		h.note("ended:LockTimeoutError")
	default:
		h.note("ended:" + errorClass(err))
	}
}

func (h goHolder) lockAndWork(ctx context.Context) error {
	ctx, endCampaign := context.WithCancel(ctx)
	defer endCampaign()
	workOnKey := func(ctx context.Context, l *client.KeyLock) error {
		defer endCampaign()
		return h.work(ctx, l.Renew)
	}
	var o client.LockOptions
	if h.behavior == "renewing" {
		o.TTL = renewedTTL
	}

	var lock interface {
		Context(context.Context) (context.Context, context.CancelFunc)
		Unlock()
	}
	var err error
	switch path := filepath.Join(h.dir, h.name); h.name {
	case "go-key":
		return h.locks.Do(ctx, h.name, o, workOnKey)
	case "go-keys":
		workOnSet := func(ctx context.Context, set *client.LockSet) error { return h.work(ctx, set.Renew) }
		return h.locks.DoAll(ctx, []string{"0-" + h.name, h.name}, o, workOnSet)
	case "go-directory":
		tenant, err := client.OpenLocks(path, client.LocksOptions{KeepValues: true})
		if err != nil {
			return err
		}
		return tenant.DoDirectory(ctx, o, workOnKey)
	case "go-slots":
		slots, err := client.OpenSlots(path, 1, client.SlotsOptions{})
		if err != nil {
			return err
		}
		return slots.Do(ctx, o, workOnKey)
	case "go-converted":
		return h.locks.Do(ctx, h.name, client.LockOptions{Shared: true, TTL: o.TTL}, func(ctx context.Context, l *client.KeyLock) error {
			if err := l.Convert(ctx, client.EX, client.ConvertOptions{}); err != nil {
				return err
			}
			return h.work(ctx, l.Renew)
		})
	case "go-leader":
		return h.locks.LeadWithTTL(ctx, h.name, o.TTL, workOnKey)
	case "go-campaign":
		lock, err = client.Campaign(ctx, path, []byte("address"))
	case "go-path":
		lock, err = client.Lock(ctx, path, client.EX)
	case "go-reentrant":
		_, lock, err = client.LockReentrant(ctx, path, client.EX)
	case "go-slot":
		lock, err = client.LockSlot(ctx, path, 1)
	}
	if err != nil {
		return err
	}
	defer lock.Unlock()
	ctx, cancel := lock.Context(ctx)
	defer cancel()
	return h.work(ctx, nil)
}

func (h goHolder) work(ctx context.Context, renew func(context.Context, time.Duration) error) error {
	if h.behavior == "forking" {
		if err := exec.Command("sleep", "600").Start(); err != nil {
			return err
		}
	}
	timeToStop := 500 * time.Millisecond
	if h.behavior == "renewing" {
		timeToStop = 1500 * time.Millisecond
		go func() {
			for renew(ctx, 0) == nil {
				time.Sleep(200 * time.Millisecond)
			}
		}()
	}
	h.note("held")
	waitForFile(ctx, filepath.Join(h.logs, "finish"))
	if ctx.Err() == nil {
		return nil
	}
	h.note("told")
	time.Sleep(timeToStop)
	h.note("stopped")
	return context.Cause(ctx)
}

func (h goHolder) note(event string) {
	file, err := os.OpenFile(filepath.Join(h.logs, h.name), os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		_, err = file.WriteString(event + "\n")
		file.Close()
	}
	if err != nil {
		log.Fatal(err)
	}
}

// runGoTryLocks waits for the file START, and then makes each call that waits for no holder. It
// prints those that do not fail with ErrDisconnected.
//
// Arguments: DIR START
func runGoTryLocks(args []string) int {
	dir := args[0]
	locks, locksErr := client.OpenLocks(dir, client.LocksOptions{KeepValues: true})
	ctx, _, outerErr := client.LockReentrant(context.Background(), dir+"/outer", client.EX)
	slots, slotsErr := client.OpenSlots(dir+"/partner", 2, client.SlotsOptions{})
	if err := errors.Join(locksErr, outerErr, slotsErr); err != nil {
		log.Fatal(err)
	}
	fmt.Println("ready")
	waitForFile(ctx, args[1])

	var all sync.WaitGroup
	for name, call := range map[string]func() (any, error){
		"Lock":     func() (any, error) { return locks.Lock(ctx, "a", client.LockOptions{Try: true}) },
		"Locked":   func() (any, error) { return locks.Locked(ctx, "a") },
		"Status":   func() (any, error) { return locks.Status(ctx, "a") },
		"Slots":    func() (any, error) { return slots.Lock(ctx, client.LockOptions{Try: true}) },
		"TryLock":  func() (any, error) { return client.TryLock(dir+"/b", client.EX) },
		"LockSlot": func() (any, error) { return client.LockSlot(ctx, dir+"/slots", 2, ioc.NoQueue) },
		"LockReentrant": func() (any, error) {
			_, l, err := client.LockReentrant(ctx, dir+"/c", client.EX, ioc.NoQueue)
			return l, err
		},
	} {
		all.Go(func() {
			if _, err := call(); !errors.Is(err, client.ErrDisconnected) {
				fmt.Println(name, err)
			}
		})
	}
	all.Wait()
	fmt.Println("done")
	return 0
}
