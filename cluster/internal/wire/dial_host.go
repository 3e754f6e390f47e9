package wire

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// dialHost dials all of a host's possible addresses concurrently, and returns the first connection
// on which that host responds. A stale address therefore costs no time, even if nothing responds
// there. While it waits, dialHost also dials any new addresses that the AddressFinder returns,
// unless the finder is nil.
func dialHost(ctx context.Context, host string, addresses []string, find AddressFinder,
	dial func(context.Context, string) (*Conn, error),
) (*Conn, error) {
	if len(addresses) == 0 {
		return nil, fmt.Errorf("the address of host %s is not known", host)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type attempt struct {
		conn *Conn
		err  error
	}
	attempts, isDialed := make(chan attempt), map[string]bool{}
	begin := func(address string) {
		if isDialed[address] {
			return
		}
		isDialed[address] = true
		go func() {
			c, err := dial(ctx, address)
			if err == nil && c.peer.Host != host {
				_ = c.Close() // it was not used
				err = fmt.Errorf("connect to %s: expected host %s, but host %s answers", address, host, c.peer.Host)
			}
			attempts <- attempt{c, err}
		}()
	}

	for _, address := range addresses {
		begin(address)
	}

	check := time.NewTicker(redialInterval)
	defer check.Stop()
	var first *Conn
	var errs []error
	for ended := 0; ended < len(isDialed); {
		var a attempt
		select {
		case a = <-attempts:
			ended++
		case <-check.C:
			if find != nil && ctx.Err() == nil {
				for _, address := range find(host) {
					begin(address)
				}
			}
			continue
		}

		switch {
		case a.err != nil:
			errs = append(errs, a.err)
		case first == nil:
			first = a.conn
			cancel()
		default:
			_ = a.conn.Close() // it was not used
		}
	}

	if first == nil {
		return nil, errors.Join(errs...)
	}
	return first, nil
}
