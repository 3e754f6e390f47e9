package lockd

import "time"

// signalDelay is how long AwaitLinearizableOrSignal ignores signals. Programs do not expect EINTR
// from a regular file, so an ordinary round trip must not be interrupted.
const signalDelay = 250 * time.Millisecond

// AwaitLinearizableOrSignal is like AwaitLinearizable, but if the leader is slow to answer, the call
// becomes idle (see Call.Idle), and fails with ErrInterrupted when c.Cancel is closed.
func (h *Host) AwaitLinearizableOrSignal(c *Call) error {
	if h.proposer.awaitReadIndex(c, signalDelay) {
		return nil
	}

	result := make(chan error, 1)
	attempt := &Call{UID: c.UID}
	go func() { result <- h.AwaitLinearizable(attempt) }() // ends within the operation timeout

	c.ParkOnce()
	setIdle := c.IdleFunc()
	setIdle(true)
	defer c.Proceed()
	defer setIdle(false)
	select {
	case err := <-result:
		return err
	case <-c.Cancel:
		return ErrInterrupted
	}
}
