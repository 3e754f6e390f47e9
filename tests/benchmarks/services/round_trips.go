package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/lockfs/lockfs/cmd/bench/load"
	"github.com/lockfs/lockfs/tests/benchmarks/trips"
)

// tripCounts holds the measured round trips of one service. It has a row for each of
// trips.Operations, with columns for the leader, a follower and, for lockfs only, a host that
// follows a relay.
type tripCounts [][]float64

// measureRoundTrips counts the network round trips that each operation takes in each replicated
// service. It measures clusters of three and five voters, and writes the results to round-trips.md.
func (o options) measureRoundTrips(ctx context.Context) error {
	text := fmt.Sprintf("Round trips of %v on the leader / a follower / a relayed host; the other host is a follower.\n", o.roundTrip)
	for _, voters := range []int{3, 5} {
		t := topology{voters: voters, relayed: 1, roundTrip: o.roundTrip}
		err := o.withServices(ctx, replicatedServices(o.bin, t), func(all []*service) error {
			counts, errs := make([]tripCounts, len(all)), make([]error, len(all))
			var group sync.WaitGroup
			for i, s := range all { // concurrently, since they mostly wait
				here, other, err := s.chooseHosts(t)
				if errs[i] = err; err == nil {
					group.Go(func() { counts[i], errs[i] = o.countTrips(ctx, s, here, other) })
				}
			}
			group.Wait()
			if err := errors.Join(errs...); err != nil {
				return err
			}
			text += "\n" + formatTrips(voters, all, counts)
			return nil
		})
		if err != nil {
			return err
		}
	}
	fmt.Print(text)
	return os.WriteFile(filepath.Join(o.out, "round-trips.md"), []byte(text), 0o644)
}

// chooseHosts returns the addresses of the hosts to measure: the leader, a follower, and a host
// behind a relay if there is one. It also returns the address of another follower, for the
// operations that involve two hosts.
func (s *service) chooseHosts(t topology) (here []string, other string, err error) {
	_, others, err := s.findLeader(s)
	if err != nil {
		return nil, "", err
	}
	var followers []string
	for _, a := range s.addresses[:t.voters] {
		if slices.Contains(others, a) || slices.Contains(others, a+impatient) {
			followers = append(followers, a)
		} else {
			here = append(here, a)
		}
	}
	return slices.Concat(here, followers[:1], s.addresses[t.voters:]), followers[1], nil
}

func (o options) countTrips(ctx context.Context, s *service, here []string, other string) (tripCounts, error) {
	var clients []trips.Client
	for _, address := range append([]string{other}, here...) {
		if s.dial == nil {
			clients = append(clients, mountClient(strings.TrimPrefix(address, "open:")))
			continue
		}
		c, err := s.dial(address)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
		defer c.Close()
		clients = append(clients, peerClient{c})
	}

	counts := make(tripCounts, len(trips.Operations))
	for i, op := range trips.Operations {
		for k, c := range clients[1:] {
			n, err := op.Count(trips.Setting{Here: c, Other: clients[0], RoundTrip: o.roundTrip}, fmt.Sprint("trips", i, "-", k), o.rounds)
			if err := errors.Join(err, ctx.Err()); err != nil {
				return nil, fmt.Errorf("%s: %w", s.Name, err)
			}
			counts[i] = append(counts[i], n)
		}
	}
	return counts, nil
}

// formatTrips formats the round-trip counts of all services as a Markdown table.
func formatTrips(voters int, all []*service, counts []tripCounts) string {
	b := &strings.Builder{}
	fmt.Fprintf(b, "| %d voters |", voters)
	for _, s := range all {
		fmt.Fprintf(b, " %s |", s.Name)
	}
	b.WriteString("\n| --- |" + strings.Repeat(" --- |", len(all)) + "\n")
	for i, op := range trips.Operations {
		fmt.Fprintf(b, "| %s |", op.Name)
		for _, of := range counts {
			var cell []string
			for _, n := range of[i] {
				cell = append(cell, fmt.Sprintf("%.1f", n))
			}
			fmt.Fprintf(b, " %s |", strings.Join(cell, " / "))
		}
		b.WriteString("\n")
	}
	return b.String()
}

// mountClient is a trips.Client that uses the files in a directory of a lockfs mount.
//
// The clients of package load would deadlock here, because they make raw system calls, which cannot
// be preempted. The garbage collector would stop all other goroutines and wait for the call to
// return. But the call depends on network proxies that run in this same process.
type mountClient string

func (dir mountClient) Lock(name string) (trips.Lock, error) {
	f, err := os.OpenFile(filepath.Join(string(dir), name), os.O_RDWR|os.O_CREATE, 0o644)
	return openFile{f}, err
}

func (dir mountClient) Set(name string, value []byte) error {
	return os.WriteFile(filepath.Join(string(dir), name), value, 0o644)
}

type openFile struct{ file *os.File }

func (f openFile) Read() ([]byte, error) { return io.ReadAll(f.file) }
func (f openFile) Release() error        { return f.file.Close() }

func (f openFile) Write(value []byte) error {
	_, err := f.file.WriteAt(value, 0)
	return err
}

// peerClient is a trips.Client for a service other than lockfs. In these services, a lock and its
// value are separate objects.
type peerClient struct{ client load.Client }

func (c peerClient) Lock(name string) (trips.Lock, error) {
	l, err := c.client.Fresh(name)
	if err != nil {
		return nil, err
	}
	v, err := c.client.Value(name + ".value")
	if err != nil {
		return nil, err
	}
	return peerLock{l, v}, l.Acquire()
}

func (c peerClient) Set(name string, value []byte) error {
	v, err := c.client.Value(name)
	if err != nil {
		return err
	}
	return v.Write(value)
}

type peerLock struct {
	load.Lock
	value load.Value
}

func (l peerLock) Write(value []byte) error { return l.value.Write(value) }

func (l peerLock) Read() ([]byte, error) {
	buf := make([]byte, 64)
	n, err := l.value.Read(buf)
	return buf[:n], err
}
