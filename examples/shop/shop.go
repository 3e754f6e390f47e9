// Command shop is a worker of a small shop that runs on several hosts. See README.md.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

var orderIDs = []string{"1", "2", "3", "4", "5"}

type shop struct {
	name                      string // starts each line of output
	orders, settings, leaders *client.Locks
	partner                   *client.Slots
}

func main() {
	var err error
	switch args := os.Args[1:]; {
	case len(args) == 3 && args[1] == "work":
		err = openShop(args[0], args[2]).work(context.Background())
	case len(args) == 2 && args[1] == "migrate":
		err = openShop(args[0], "migration").migrate(context.Background())
	default:
		fmt.Fprintln(os.Stderr, "usage: shop ROOT work NAME | shop ROOT migrate")
		os.Exit(2)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func openShop(root, name string) *shop {
	tenant := must(client.KeyName("acme"))
	return &shop{
		name:     name,
		orders:   must(client.OpenLocks(root+"/orders/"+tenant, client.LocksOptions{})),
		settings: must(client.OpenLocks(root+"/settings", client.LocksOptions{})),
		leaders:  must(client.OpenLocks(root+"/leaders", client.LocksOptions{})),
		partner:  must(client.OpenSlots(root+"/partner", 2, client.SlotsOptions{})),
	}
}

// work runs all jobs until one of them fails.
func (s *shop) work(ctx context.Context) error {
	jobs := []func(context.Context) error{s.sell, s.lead, s.observeLeader, s.watchBanner, s.cacheCatalog}
	failures := make(chan error, len(jobs))
	for _, job := range jobs {
		go func() { failures <- job(ctx) }()
	}
	return <-failures
}

// sell locks only the order. That is enough to exclude a migration of the tenant.
func (s *shop) sell(ctx context.Context) error {
	for i := 0; ; i++ {
		id := orderIDs[i%len(orderIDs)]
		err := s.orders.Do(ctx, id, client.LockOptions{}, func(ctx context.Context, order *client.KeyLock) error {
			if err := s.partner.Do(ctx, client.LockOptions{}, s.callPartner); err != nil {
				return err
			}
			items, err := countItems(order)
			if err != nil {
				return err
			}
			if err := order.SetValue([]byte(strconv.Itoa(items + 1))); err != nil {
				return err
			}
			s.say("order %s has %d items", id, items+1)
			return nil
		})
		if err != nil {
			return err
		}
	}
}

func (s *shop) callPartner(_ context.Context, lock *client.KeyLock) error {
	s.say("calling the partner in slot %d", lock.Slot())
	time.Sleep(200 * time.Millisecond)
	s.say("done with slot %d", lock.Slot())
	return nil
}

// lead has a TTL, so that a leader that hangs is replaced.
func (s *shop) lead(ctx context.Context) error {
	return s.leaders.LeadWithTTL(ctx, "shop", 10*time.Second, func(ctx context.Context, lock *client.KeyLock) error {
		if err := lock.SetValue([]byte(s.name)); err != nil {
			return err
		}
		for {
			time.Sleep(time.Second) // a real leader would do a round of its work here
			if err := lock.Renew(ctx, 0); err != nil {
				return err
			}
		}
	})
}

func (s *shop) observeLeader(ctx context.Context) error {
	for leader, err := range s.leaders.Observe(ctx, "shop") {
		switch {
		case err != nil:
			return err
		case leader == nil:
			s.say("there is no leader")
		case len(leader.Value) > 0:
			s.say("the leader is %s", leader.Value)
		}
	}
	return nil
}

func (s *shop) watchBanner(ctx context.Context) error {
	for banner, err := range s.settings.Watch(ctx, "banner") {
		if err != nil {
			return err
		}
		if banner != nil { // it is nil during an outage
			s.say(`the banner is "%s"`, bytes.TrimSpace(banner))
		}
	}
	return nil
}

// cacheCatalog keeps a copy that is never stale, because a writer has to wait for the shared lock.
func (s *shop) cacheCatalog(ctx context.Context) error {
	for {
		err := s.settings.Do(ctx, "catalog", client.LockOptions{Shared: true}, func(ctx context.Context, lock *client.KeyLock) error {
			catalog, err := lock.Value()
			if err != nil {
				return err
			}
			s.say(`cached the catalog "%s"`, bytes.TrimSpace(catalog))
			select {
			case <-lock.Blocked():
			case <-ctx.Done():
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
}

// migrate empties the tenant's orders while nobody else can lock any of them.
func (s *shop) migrate(ctx context.Context) error {
	return s.orders.DoTree(ctx, client.LockOptions{}, func(ctx context.Context, tenant *client.DirectoryLock) error {
		s.say("started")
		total := 0
		for _, id := range orderIDs {
			err := tenant.Do(ctx, id, client.LockOptions{}, func(_ context.Context, order *client.KeyLock) error {
				items, err := countItems(order)
				if err != nil {
					return err
				}
				total += items
				return order.SetValue([]byte("0"))
			})
			if err != nil {
				return err
			}
		}
		s.say("moved %d items", total)
		return nil
	})
}

func countItems(order *client.KeyLock) (int, error) {
	value, err := order.Value()
	if err != nil || len(value) == 0 {
		return 0, err
	}
	return strconv.Atoi(string(value))
}

func (s *shop) say(format string, args ...any) {
	fmt.Printf("%s: %s\n", s.name, fmt.Sprintf(format, args...))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
