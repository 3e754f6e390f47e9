package client

import "github.com/lockfs/lockfs/fs/ioc"

// Value returns the contents of the lock file. They reflect every write that was committed under an
// earlier, conflicting lock.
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

// SetValue replaces the contents of the lock file, which requires PW or EX. When it returns, the
// value is stored on a majority of the cluster's voters.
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

// Valid reports whether the value can be trusted. It returns false if an earlier PW or EX holder
// was killed or its host failed, and no value has been set since. The file then still has the last
// committed value, but that holder may have left its work half done.
func (l *HeldLock) Valid() bool { return l.lastGrant().valid }
