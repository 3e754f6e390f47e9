// Package await has the means by which the handler of a request waits for other requests: for a
// channel, at a [Turnstile], or for the [Operations] on a file. A handler parks its request before
// it waits, so that the loop of the mount goes on with other requests. The wait for a lock is not
// here, but in package lockd.
package await

import "github.com/lockfs/lockfs/lockd"

// Done waits until done is closed. It returns false if the caller is interrupted.
func Done(c *lockd.Call, done <-chan struct{}) bool {
	c.ParkOnce()
	select {
	case <-done:
		return true
	case <-c.Cancel:
		return false
	}
}

// DoneWhileIdle is Done for something that another program must do first. The request is idle meanwhile,
// so a suspension does not wait for it. The caller must have changed nothing yet.
func DoneWhileIdle(c *lockd.Call, done <-chan struct{}) bool {
	if c.Idle != nil {
		c.Idle(true)
		defer c.Proceed()
		defer c.Idle(false)
	}
	return Done(c, done)
}
