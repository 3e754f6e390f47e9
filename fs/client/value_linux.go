package client

import "github.com/lockfs/lockfs/fs/ioc"

// Value returns the contents of the lock file. They include every write that was committed under an
// earlier lock that excludes this one.
func (l *HeldLock) Value() ([]byte, error) {
	done, err := l.use()
	if err != nil {
		return nil, pathError("read", l.path, err, heldErrors)
	}
	defer done()
	v, err := retryInterrupted(func() (ioc.Value, error) { return ioc.GetValue(l.fd) })
	if err != nil {
		return nil, pathError("read", l.path, err, heldErrors)
	}
	return v.Data, nil
}

// SetValue replaces the contents of the lock file. When it returns, they are stored on a majority
// of the cluster's hosts. It needs PW or EX.
func (l *HeldLock) SetValue(value []byte) error {
	done, err := l.use()
	if err != nil {
		return pathError("write", l.path, err, heldErrors)
	}
	defer done()
	if _, err = retryInterrupted(func() (uint64, error) { return ioc.SetValue(l.fd, value) }); err != nil {
		return pathError("write", l.path, err, heldErrors)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grant.valid = true
	return nil
}

// Valid returns false if an earlier holder of PW or EX was killed or lost its host, and no value
// was set since. The value is then the last one that was committed, and what it describes may be
// half done.
func (l *HeldLock) Valid() bool { return l.lastGrant().valid }
