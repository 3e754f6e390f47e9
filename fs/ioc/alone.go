package ioc

// Alone is the argument of CmdAlone, which speeds up deadlock detection in multithreaded programs.
// The calling thread declares itself the sole releaser of its process's locks ("acts alone"): while
// it is blocked in a lockfs request or in wait(2), no other thread will release any of them. lockfs
// can then break a deadlock within a second. Without the declaration, the daemon must assume that
// an idle thread might still release a lock, so it waits until the cycle has lasted for
// `--deadlock-wait`. The ioctl works on any descriptor of the mount.
//
// The declaration lasts until the thread withdraws it or exits. Withdraw it before execve(2),
// because the new program may have threads of its own. If several threads of a process make the
// declaration, it applies while all of them are blocked. The error is ESRCH if the caller is in
// another PID namespace, where the daemon cannot see it.
type Alone struct {
	Alone bool // in: true makes the declaration, false withdraws it
}

// DecodeAlone decodes and validates the argument of CmdAlone. b must have AloneSize bytes.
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
