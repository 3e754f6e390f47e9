package load

// Dial connects a client to a lock service. The format of an address depends on the service. A
// worker makes and uses all its clients on one goroutine.
type Dial func(address string) (Client, error)

// A Client is a connection of one process to a lock service.
type Client interface {
	// Lock returns a lock that may have been used before. It creates everything that the service
	// needs before it can grant the lock.
	Lock(name string) (Lock, error)
	// Fresh returns a lock that was never used. Acquire creates what the service needs.
	Fresh(name string) (Lock, error)
	// Value returns a value, which it creates if needed.
	Value(name string) (Value, error)
	Close() error
}

// A Lock is one client's handle of an exclusive lock.
type Lock interface {
	// Acquire waits for the lock.
	Acquire() error
	// Try takes the lock if it is free, and reports whether it did.
	Try() (bool, error)
	Release() error
	// Remove deletes the lock from the service. No client may use it afterwards.
	Remove() error
}

// A Value is one client's handle of a small value that all clients can read.
type Value interface {
	// Read reads the value, which is at most as long as p, and returns its length.
	Read(p []byte) (int, error)
	Write(p []byte) error
	Remove() error
}
