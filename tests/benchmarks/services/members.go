package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/lockfs/lockfs/fs/client"
)

const (
	registrationsPerRound = 50
	// registrationPause separates the changes, so that each one finds the follower idle.
	registrationPause = 30 * time.Millisecond
	// parallelRegistrations is how many of the initial members register at a time.
	parallelRegistrations = 32
	memberAddress         = "10.0.0.1:8080"
)

var memberCounts = []int{10, 1000}

// A registry is a client's connection to one host of a name service.
type registry interface {
	// register lists a member until leave is called, or its process dies.
	register(ctx context.Context, name string) (leave func() error, err error)
	// follow passes the number of members to report, first and after each change, until ctx is done.
	follow(ctx context.Context, report func(members int)) error
	close()
}

// measureMembers measures the time from the start of a registration until a follower on another host
// has the new member. Neither of the two hosts is the leader. It writes the results to members.md.
func (o options) measureMembers(ctx context.Context) error {
	t := topology{voters: nodeCount}
	list := []*service{lockfsService(filepath.Join(o.bin, "lockfs"), t), (&etcdCluster{topology: t}).transactionService()}
	return o.withServices(ctx, list, func(all []*service) error {
		text := "From a registration until a follower on another host has it: the median of a round, in ms.\n\n| members |"
		for _, s := range all {
			text += " " + strings.TrimSuffix(s.Name, " txn") + " |"
		}
		text += "\n| --- |" + strings.Repeat(" --- |", len(all)) + "\n"

		for _, count := range memberCounts {
			medians, err := o.measureMemberRounds(ctx, all, count)
			if err != nil {
				return err
			}
			text += fmt.Sprintf("| %d |", count)
			for _, rounds := range medians {
				text += " " + rounds.format(func(ms float64) string { return fmt.Sprintf("%.2f", ms) }) + " |"
			}
			text += "\n"
		}
		fmt.Print(text)
		return os.WriteFile(filepath.Join(o.out, "members.md"), []byte(text), 0o644)
	})
}

// measureMemberRounds returns each service's median delay in each round. The services take turns.
func (o options) measureMemberRounds(ctx context.Context, all []*service, count int) ([]sample, error) {
	medians := make([]sample, len(all))
	for round := range o.rounds {
		for turn := range all {
			i := (turn + round) % len(all)
			if err := waitUntilIdle(ctx, o.idle); err != nil {
				return nil, err
			}
			delays, err := measureRegistrations(ctx, all[i], fmt.Sprint("members-", count, "-", round), count)
			if err != nil {
				return nil, fmt.Errorf("%s with %d members: %w", all[i].Name, count, err)
			}
			log.Printf("%d members %s: median %.2f ms, longest %.2f ms", count, all[i].Name, delays.median(), slices.Max(delays))
			medians[i] = append(medians[i], delays.median())
		}
	}
	return medians, nil
}

// measureRegistrations returns the delays, in ms, of registrations that bring a new group to the
// given number of members.
func measureRegistrations(ctx context.Context, s *service, group string, count int) (delays sample, err error) {
	_, hosts, err := s.findLeader(s)
	if err != nil {
		return nil, err
	}
	members, err := openRegistry(hosts[0], group)
	if err != nil {
		return nil, err
	}
	defer members.close()
	leaveAll, err := registerMany(ctx, members, count-1)
	defer func() { err = errors.Join(err, leaveAll()) }()
	if err != nil {
		return nil, err
	}

	followed, err := openRegistry(hosts[1], group)
	if err != nil {
		return nil, err
	}
	defer followed.close()
	f := startMemberFollower(ctx, followed)
	defer f.stop()

	for i := range registrationsPerRound {
		if _, err := f.await(count - 1); err != nil {
			return nil, err
		}
		time.Sleep(registrationPause)

		start := time.Now()
		leave, err := members.register(ctx, fmt.Sprint("new-", i))
		if err != nil {
			return nil, err
		}
		listedAt, err := f.await(count)
		time.Sleep(registrationPause)
		if err := errors.Join(err, leave()); err != nil {
			return nil, err
		}
		delays = append(delays, listedAt.Sub(start).Seconds()*1000)
	}
	return delays, nil
}

// registerMany registers the given number of members. Call leaveAll even after an error.
func registerMany(ctx context.Context, r registry, count int) (leaveAll func() error, err error) {
	leaves := make([]func() error, count)
	err = forEachInParallel(count, func(i int) (err error) {
		leaves[i], err = r.register(ctx, fmt.Sprint("replica-", i))
		return err
	})
	leaves = slices.DeleteFunc(leaves, func(leave func() error) bool { return leave == nil })
	return func() error { return forEachInParallel(len(leaves), func(i int) error { return leaves[i]() }) }, err
}

func forEachInParallel(count int, do func(i int) error) error {
	errs := make([]error, parallelRegistrations)
	var group sync.WaitGroup
	for first := range parallelRegistrations {
		group.Go(func() {
			for i := first; i < count && errs[first] == nil; i += parallelRegistrations {
				errs[first] = do(i)
			}
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

// A memberFollower follows a registry in the background.
type memberFollower struct {
	counts chan memberCount // closed after err is set
	err    error
	cancel context.CancelFunc
}

type memberCount struct {
	members  int
	listedAt time.Time
}

func startMemberFollower(ctx context.Context, r registry) *memberFollower {
	ctx, cancel := context.WithCancel(ctx)
	f := &memberFollower{counts: make(chan memberCount, 1), cancel: cancel}
	go func() {
		defer close(f.counts)
		f.err = r.follow(ctx, func(members int) { f.counts <- memberCount{members: members, listedAt: time.Now()} })
	}()
	return f
}

// await waits until the follower has the given number of members, and returns when it got them.
func (f *memberFollower) await(want int) (time.Time, error) {
	timeout := time.After(callLimit)
	for {
		select {
		case count, isRunning := <-f.counts:
			if !isRunning {
				return time.Time{}, fmt.Errorf("the follower has ended: %w", f.err)
			}
			if count.members == want {
				return count.listedAt, nil
			}
		case <-timeout:
			return time.Time{}, fmt.Errorf("the follower does not list %d members", want)
		}
	}
}

func (f *memberFollower) stop() {
	f.cancel()
	for range f.counts {
	}
}

// openRegistry connects to a group of members at one of a service's addresses.
func openRegistry(address, group string) (registry, error) {
	if dir, isMount := strings.CutPrefix(address, "open:"); isMount {
		locks, err := client.OpenLocks(filepath.Join(dir, group), client.LocksOptions{})
		return lockfsRegistry{locks}, err
	}

	c, err := dialEtcd(strings.TrimSuffix(address, impatient))
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(c)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return etcdRegistry{client: c, session: session, prefix: "/" + group + "/"}, nil
}

type lockfsRegistry struct{ locks *client.Locks }

func (r lockfsRegistry) register(_ context.Context, name string) (leave func() error, err error) {
	results := make(chan error, 1)
	var once sync.Once
	notify := func(err error) { once.Do(func() { results <- err }) }
	registration, err := r.locks.Register(name, []byte(memberAddress), client.RegisterOptions{Notify: notify})
	if err != nil {
		return nil, err
	}
	if err := <-results; err != nil {
		registration.Close()
		return nil, err
	}
	return func() error {
		registration.Close()
		return nil
	}, nil
}

func (r lockfsRegistry) follow(ctx context.Context, report func(members int)) error {
	for members, err := range r.locks.ObserveAll(ctx) {
		if err != nil {
			return err
		}
		report(len(members))
	}
	return nil
}

func (lockfsRegistry) close() {}

// An etcdRegistry registers all members under one lease that exists in advance. That favors etcd,
// because a new process would first need a commit for a lease of its own.
type etcdRegistry struct {
	client  *clientv3.Client
	session *concurrency.Session
	prefix  string
}

func (r etcdRegistry) register(ctx context.Context, name string) (leave func() error, err error) {
	if _, err := r.client.Put(ctx, r.prefix+name, memberAddress, clientv3.WithLease(r.session.Lease())); err != nil {
		return nil, err
	}
	return func() error {
		_, err := r.client.Delete(ctx, r.prefix+name)
		return err
	}, nil
}

func (r etcdRegistry) follow(ctx context.Context, report func(members int)) error {
	first, err := r.client.Get(ctx, r.prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	members := make(map[string][]byte)
	for _, kv := range first.Kvs {
		members[string(kv.Key)] = kv.Value
	}
	report(len(members))

	for changes := range r.client.Watch(ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithRev(first.Header.Revision+1)) {
		if err := changes.Err(); err != nil {
			return err
		}
		for _, e := range changes.Events {
			if e.Type == clientv3.EventTypeDelete {
				delete(members, string(e.Kv.Key))
			} else {
				members[string(e.Kv.Key)] = e.Kv.Value
			}
		}
		report(len(members))
	}
	return ctx.Err()
}

func (r etcdRegistry) close() {
	if err := errors.Join(r.session.Close(), r.client.Close()); err != nil {
		log.Printf("close the connection to etcd: %v", err)
	}
}
