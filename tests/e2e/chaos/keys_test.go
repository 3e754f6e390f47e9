package chaos

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// keysDir is the name of the directory that the "keys" workload uses.
const keysDir = "orders"

// countUnderKey is the lock-per-key workload. It locks and releases a key that has never been used,
// and then increments the counter while holding the lock on a key that all workers share.
func countUnderKey(p *process) error {
	dir := filepath.Join(p.lockDir, keysDir)
	if err := withFile(fmt.Sprintf("%s/%s-%d@ex,create,key", dir, p.name, p.steps), unix.O_RDONLY, func(int) error { return nil }); err != nil {
		return err
	}
	return withFile(dir+"/shared@ex,create,key,ttl=1h,nodlckwt", unix.O_RDONLY, func(key int) error {
		return withFile(p.posixPath(), unix.O_RDWR|unix.O_SYNC, func(count int) error { return addOneUnderKey(key, count) })
	})
}

// addOneUnderKey increments the number in a counter file. The caller must have locked a separate
// file, the key. The function checks that nobody else changes the number in the meantime.
//
// The lock on the key can be lost at any time, and a late write would overwrite the next holder's.
// To prevent that, the function locks the counter file too, and then checks that the key is still
// locked before it writes.
func addOneUnderKey(key, count int) error {
	var before, after [9]byte
	if _, err := unix.Pread(count, before[:], 0); err != nil {
		return os.NewSyscallError("read", err)
	}
	sleepAbout(holdTime / 2)

	if err := unix.Flock(count, unix.LOCK_EX); err != nil {
		return os.NewSyscallError("flock", err)
	}
	if _, err := unix.Pread(count, after[:], 0); err != nil {
		return os.NewSyscallError("read", err)
	}
	if _, err := ioc.TokenOf(key); err != nil {
		return os.NewSyscallError("token", err)
	}

	if before != after {
		return fmt.Errorf("%sthe count has changed from %q to %q under the key", wrongPrefix, before, after)
	}
	return addOne(count)
}
