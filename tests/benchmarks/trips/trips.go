// Package trips counts the network round trips that common lock operations need. It defines the
// operations and a [Line] that adds latency. TestRoundTrips in package cluster runs the operations
// in simulated time, and `make bench-peers` runs them on real mounts and on other lock services.
package trips

import (
	"fmt"
	"slices"
	"time"
)

// A Client uses a lock service through one of its hosts.
type Client interface {
	// Lock acquires an exclusive lock, creating it if necessary. It blocks until the lock is free.
	Lock(name string) (Lock, error)
	// Set writes a value to the named key or file, which is created if it does not exist.
	Set(name string, value []byte) error
}

// A Lock is a held lock, together with the value that it protects.
type Lock interface {
	Read() ([]byte, error)
	Write(value []byte) error
	Release() error
}

// A Setting is the environment of a measurement: two clients and the network's round-trip time.
type Setting struct {
	Here, Other Client // the client being measured, and a client on another host
	RoundTrip   time.Duration
}

// An Operation is a scenario whose round trips are counted. Each is one row of the results table.
type Operation struct {
	Name string
	// Goal is the maximum number of round trips that lockfs is allowed for this operation. It
	// applies to a follower in a cluster of three voters.
	Goal float64

	before func(Client, string) error // setup that uses the name first; nil for a new name
	isHere bool                       // before runs on the measured host, not the other one
	idle   time.Duration              // pause between before and run
	run    func(Client, string) error // the measured step; nil measures a handoff
}

// Operations lists the scenarios to measure.
var Operations = []Operation{
	{Name: "take and release a new lock", Goal: 1, run: lockOnce},
	{Name: "… one that this host used last", Goal: 0, before: lockOnce, isHere: true, run: lockOnce},
	{Name: "… one that another host used a moment ago", Goal: 2, before: lockOnce, run: lockOnce},
	{Name: "… 1.5 s ago", Goal: 1, before: lockOnce, idle: 1500 * time.Millisecond, run: lockOnce},
	{Name: "hand-off to a waiter on another host", Goal: 1},
	{Name: "set a value that another host set last", Goal: 2, before: setValue, run: setValue},
	{Name: "lock, read, write, release, after another host", Goal: 2, before: changeValue, run: changeValue},
}

// settleTrips is how many round trips it takes for the effect of a call to reach every host.
const settleTrips = 4

// Count estimates how many network round trips the operation takes. It repeats the operation, and
// divides the median duration by the round-trip time. Each repetition uses a new key, whose name
// starts with prefix.
func (o Operation) Count(s Setting, prefix string, rounds int) (float64, error) {
	times := make([]time.Duration, rounds)
	for i := range times {
		var err error
		if times[i], err = o.measure(s, fmt.Sprint(prefix, "-", i)); err != nil {
			return 0, fmt.Errorf("%s: %w", o.Name, err)
		}
	}
	slices.Sort(times)
	return float64(times[rounds/2]) / float64(s.RoundTrip), nil
}

func (o Operation) measure(s Setting, name string) (time.Duration, error) {
	if o.run == nil {
		return measureHandOff(s, name)
	}
	if o.before != nil {
		client := s.Other
		if o.isHere {
			client = s.Here
		}
		if err := o.before(client, name); err != nil {
			return 0, err
		}
	}

	time.Sleep(max(o.idle, settleTrips*s.RoundTrip))
	began := time.Now()
	err := o.run(s.Here, name)
	return time.Since(began), err
}

// measureHandOff measures how long a lock takes to pass between hosts: from when the other host
// starts to release it until a waiter on the measured host gets it.
func measureHandOff(s Setting, name string) (time.Duration, error) {
	held, err := s.Other.Lock(name)
	if err != nil {
		return 0, err
	}
	time.Sleep(settleTrips * s.RoundTrip)

	var granted time.Time
	done := make(chan error, 1)
	go func() {
		l, err := s.Here.Lock(name)
		if granted = time.Now(); err == nil {
			err = l.Release()
		}
		done <- err
	}()
	time.Sleep(2 * settleTrips * s.RoundTrip)

	began := time.Now()
	if err := held.Release(); err != nil {
		return 0, err
	}
	if err := <-done; err != nil {
		return 0, err
	}
	if granted.Before(began) {
		return 0, fmt.Errorf("%s was granted while another host held it", name)
	}
	return granted.Sub(began), nil
}

func lockOnce(c Client, name string) error {
	l, err := c.Lock(name)
	if err != nil {
		return err
	}
	return l.Release()
}

func setValue(c Client, name string) error { return c.Set(name, []byte("value")) }

func changeValue(c Client, name string) error {
	l, err := c.Lock(name)
	if err != nil {
		return err
	}
	value, err := l.Read()
	if err != nil {
		return err
	}
	if err := l.Write(append(slices.Clip(value), '+')); err != nil {
		return err
	}
	return l.Release()
}
