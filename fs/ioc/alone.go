package ioc

// Alone is the struct of CmdAlone. With it the calling thread states that it acts alone for its
// process: while it waits, in a request to lockfs or in wait(2), no other thread of the process
// releases a lock of the process. Then lockfs breaks a deadlock within a second. Otherwise an idle
// thread might still release a lock, as far as the daemon knows, so lockfs waits until the cycle
// has lasted for `--deadlock-wait`. The call works on any descriptor of the mount.
//
// The statement holds until the thread withdraws it or ends. A thread must withdraw it before
// execve(2), as the new program may have threads of its own. If several threads of a process make
// it, it holds while all of them wait. The error is ESRCH if the caller is in another PID
// namespace, where the daemon does not see it.
type Alone struct {
	Alone bool // in; false withdraws the statement
}

// DecodeAlone reads a payload.
func DecodeAlone(b []byte) (Alone, error) {
	if err := expect(b, AloneSize, "alone"); err != nil {
		return Alone{}, err
	}
	if order.Uint32(b) > 1 || order.Uint32(b[4:]) != 0 {
		return Alone{}, malformed("alone is %d", order.Uint32(b))
	}
	return Alone{Alone: order.Uint32(b) == 1}, nil
}

// Encode writes the struct to b, which must have AloneSize bytes.
func (a Alone) Encode(b []byte) {
	_ = b[AloneSize-1]
	clear(b[:AloneSize])
	if a.Alone {
		order.PutUint32(b, 1)
	}
}
