package load

// Dial connects a client to a lock service. The address format depends on the service. Each worker
// creates and uses all its clients on a single goroutine.
type Dial func(address string) (Client, error)

// A Client is one process's connection to a lock service.
type Client interface {
	// Lock returns a handle for the named lock, whether or not that lock has been used before. It
	// does any setup that the service requires, so that the time spent in Acquire covers only
	// locking.
	Lock(name string) (Lock, error)
	// Fresh returns a handle for a lock that has never been used, and leaves any setup to Acquire.
	Fresh(name string) (Lock, error)
	// Value returns a handle for the named value, creating the value if necessary.
	Value(name string) (Value, error)
	Close() error
}

// A Lock is one client's handle for an exclusive lock.
type Lock interface {
	// Acquire blocks until the lock is granted.
	Acquire() error
	// Try takes the lock if it is free, and reports whether it did.
	Try() (bool, error)
	Release() error
	// Remove deletes the lock from the service. No client may use it afterwards.
	Remove() error
}

// A Value is one client's handle for a small value that all clients can read.
type Value interface {
	// Read copies the value into p, which must be large enough, and returns its length.
	Read(p []byte) (int, error)
	Write(p []byte) error
	Remove() error
}
