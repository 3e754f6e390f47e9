package apps

import (
	"context"
	"errors"
	"fmt"
	"log"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// slotClients returns a program for each language. Whenever it gets a slot, it sets the value and
// prints the number. It exits with 1 after an error. Its commands are:
//
//	call DIR SLOTS CALLS    waits for a slot that many times, side by side
//	try DIR SLOTS -         does not wait
//	cycle DIR SLOTS KEYS    locks KEYS/key, and waits for a slot once the key is wanted
//	wait DIR SLOTS SECONDS  waits for at most that long
//	status DIR SLOTS -      prints only the number of holders
//	workers DIR SLOTS END   two workers of one task each keep a slot until the file END exists
//	nested DIR SLOTS -      the holder of a slot waits for a worker that wants one too; not in Go
func slotClients(t *testing.T) []language {
	t.Helper()
	needPrograms(t, "python3", "node")
	return []language{
		{"python", python() + " " + top + "/tests/e2e/apps/python/slots.py"},
		{"node", "node " + top + "/tests/e2e/apps/node/slots.mjs"},
		{"go", "$C slots"},
	}
}

func runGoSlots(args []string) int {
	command, dir, argument := args[0], args[1], args[3]
	count, _ := strconv.Atoi(args[2])
	check := func(err error) {
		if errors.Is(err, client.ErrDeadlock) {
			log.Fatal("DeadlockError")
		} else if err != nil {
			log.Fatal(errorClass(err))
		}
	}
	slots, err := client.OpenSlots(dir, count, client.SlotsOptions{})
	check(err)
	options := client.LockOptions{Try: command == "try", DetectDeadlocks: command != "call"}
	call := func(ctx context.Context) error {
		return slots.Do(ctx, options, func(_ context.Context, l *client.KeyLock) error {
			fmt.Println(l.Slot())
			return l.SetValue([]byte("used"))
		})
	}

	switch command {
	case "wait":
		options.Timeout, err = time.ParseDuration(argument + "s")
		check(err)
		check(call(context.Background()))
		return 0
	case "status":
		status, err := slots.Status(context.Background())
		check(err)
		fmt.Println(len(status.Holders))
		return 0
	case "workers":
		work := func(ctx context.Context, _ *client.KeyLock) error {
			waitForFile(ctx, argument)
			return nil
		}
		// In Go, only a lock on a directory above passes its task on to the requests for a slot.
		parent, err := client.OpenLocks(filepath.Dir(dir), client.LocksOptions{KeepValues: true})
		check(err)
		check(parent.DoDirectory(context.Background(), client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
			var workers sync.WaitGroup
			for range 2 {
				workers.Go(func() { check(slots.Do(ctx, options, work)) })
			}
			workers.Wait()
			return nil
		}))
		return 0
	case "cycle":
		locks, err := client.OpenLocks(argument, client.LocksOptions{})
		check(err)
		check(locks.Do(context.Background(), "key", options, func(ctx context.Context, key *client.KeyLock) error {
			<-key.Blocked()
			return call(ctx)
		}))
		return 0
	}
	calls, _ := strconv.Atoi(argument)
	var all sync.WaitGroup
	for range max(calls, 1) {
		all.Go(func() { check(call(context.Background())) })
	}
	all.Wait()
	return 0
}

// mustGetFreeSlots has each language and the command use the two slots of $M/pool.
func mustGetFreeSlots(t *testing.T, s *harness.Shell) {
	t.Helper()
	for _, l := range slotClients(t) {
		if got := strings.Fields(s.MustRun(l.client + " call $M/pool 2 5")); len(got) != 5 {
			t.Errorf("%s got the slots %q, want five", l.name, got)
		}
	}
	s.MustRun("$BIN run -q --slots 2 $M/pool true")
}

// To the others, a stopped process is a head that takes no slot. This one does not even expire.
func TestSlotWaitersPassAHeadThatDoesNotMove(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	d.Shell(t).MustRun("$BIN run --slots 2 $M/pool true; exec 9<>$M/pool/.queue")
	mustGetFreeSlots(t, d.Shell(t))
}

func TestSlotWaitersPassADeadHost(t *testing.T) {
	t.Parallel()
	for _, position := range []string{"head", "second"} {
		t.Run(position, func(t *testing.T) {
			t.Parallel()
			c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: 5 * time.Minute})
			holder, doomed := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
			holder.MustRun("$BIN run --slots 2 $M/pool true; exec 8<>$M/pool/1 9<>$M/pool/2")
			awaited := "1 2"
			if position == "second" {
				holder.MustRun("exec 7<>$M/pool/.queue")
				awaited = ".queue"
			}
			doomed.WaitUntil(`[ "$(echo $(ls $M/.lockfs/held/pool))" = "1 2" ]`)
			doomed.MustRun("$BIN run -q --slots 2 $M/pool true &>/dev/null &")
			holder.WaitUntil(fmt.Sprintf(`[ "$(echo $(ls -A $M/.lockfs/waiting/pool))" = %q ]`, awaited))

			c.Hosts[1].Pause(t)
			defer c.Hosts[1].Continue()
			holder.MustRun("exec 7>&- 8>&- 9>&-")
			mustGetFreeSlots(t, holder)
			holder.MustExit(1, "$BIN run -n $M/pool/.queue true") // the session has not expired
		})
	}
}

// A queue also stands still while a request for the directory waits, which the waiters must not pass.
func TestSlotWaitersDoNotPassARequestForTheDirectory(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	holder := d.Shell(t)
	holder.MustRun("$BIN run --slots 2 $M/pool true; exec 9<>$M/pool/1")
	whole := d.Shell(t).Start("$BIN run -q $M/pool true")
	holder.WaitUntil("ls $M/.lockfs/waiting/pool/.lock | grep -q EX")
	waiter := d.Shell(t).Start("$BIN run -q --slots 2 $M/pool true")
	waiter.MustWait(3 * time.Second)
	holder.MustRun("exec 9>&-")
	for _, command := range []*harness.Pending{whole, waiter} {
		if result := command.Wait(); result.Code != 0 {
			t.Errorf("after the release: %+v", result)
		}
	}
}

func TestHoldersOfRemovedSlotsCount(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	for _, l := range slotClients(t) {
		holder, caller := d.Shell(t), d.Shell(t)
		dir := "$M/" + l.name
		holder.MustRun(fmt.Sprintf("$BIN run --slots 6 %s true; exec 5<>%[1]s/5 6<>%[1]s/6; setfattr -n user.lockfs.slots -v 2 %[1]s", dir))
		caller.MustExit(1, "$BIN run -n --slots 2 "+dir+" true")

		// Without the whole mount, as in a container, the holders come from the directory's status.
		part := t.TempDir()
		inContainer := fmt.Sprintf(`unshare -m sh -c 'mount --bind $0 %s && umount -l $1 && shift && exec "$@"' %s $M `, part, dir)
		for _, try := range []string{l.client + " try " + dir, inContainer + l.client + " try " + part} {
			if out := caller.MustExit(1, try+" 2 - 2>&1"); !strings.Contains(out, "BusyError") {
				t.Errorf("%s: %q, want it to find no slot", try, out)
			}
		}

		calls := caller.Start(l.client + " call " + dir + " 2 3 | sort -u")
		holder.WaitUntil("[ $(ls $M/.lockfs/waiting/" + l.name + "/.queue | wc -l) = 2 ]")
		calls.MustWait(500 * time.Millisecond)
		holder.MustRun("exec 5>&-")
		if result := calls.Wait(); strings.TrimSpace(result.Out) != "1" {
			t.Errorf("%s next to one older holder: %+v, want only slot 1", l.name, result)
		}
	}
}

func TestHoldOnARemovedSlotDoesNotCount(t *testing.T) {
	t.Parallel()
	s := harness.Start(t, "lock", "posix").Shell(t)
	s.MustRun("$BIN run --slots 6 $M/pool true; $BIN hold $M/pool/3; $BIN hold $M/pool/4; setfattr -n user.lockfs.slots -v 2 $M/pool")
	mustGetFreeSlots(t, s)
	s.MustRun("$BIN run -n --slots 2 $P/pool true")
	s.MustRun("exec 8<>$M/pool/5 9<>$M/pool/6")
	s.MustExit(1, "$BIN run -n --slots 2 $P/pool true 8>&- 9>&-")
}

func TestCycleThroughTheOnlySlotIsBroken(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	d.Start("--deadlock-wait", "1s")
	for _, l := range slotClients(t) {
		holder := d.Shell(t)
		holder.MustRun("$BIN run --slots 1 $M/pool true; exec 9<>$M/pool/1")
		cycle := d.Shell(t).Start(l.client + " cycle $M/pool 1 $M/keys 2>&1")
		holder.WaitUntil("ls $M/.lockfs/held/keys/key | grep -q EX")
		wasRefused := strings.Contains(holder.Run("{ true <$M/keys/key@ex,create; } 2>&1").Out, "deadlock")
		holder.MustRun("exec 9>&-")
		if result := cycle.Wait(); strings.Contains(result.Out, "DeadlockError") == wasRefused {
			t.Errorf("%s: %+v, and the shell was refused: %t; want exactly one victim", l.name, result, wasRefused)
		}
	}
}
