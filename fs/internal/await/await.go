// Package await lets a FUSE request handler wait for other requests: on a channel, at a
// [Turnstile], or for the [Operations] on a file. Each wait first parks the request, so that the
// mount's request loop keeps serving other requests. Waiting for a lock is implemented in package
// lockd.
package await

import "github.com/lockfs/lockfs/lockd"

// Done waits until the given channel is closed. It returns false if the caller is interrupted.
func Done(c *lockd.Call, done <-chan struct{}) bool {
	c.ParkOnce()
	select {
	case <-done:
		return true
	case <-c.Cancel:
		return false
	}
}

// DoneWhileIdle waits until the done channel is closed, and returns false if the request is
// interrupted first. Use it instead of Done when the wait depends on another program and could last
// indefinitely.
//
// A reload during the wait replays the request from the start, so call DoneWhileIdle before
// changing anything.
func DoneWhileIdle(c *lockd.Call, done <-chan struct{}) bool {
	if c.Idle != nil {
		c.Idle(true)
		defer c.Proceed()
		defer c.Idle(false)
	}
	return Done(c, done)
}
