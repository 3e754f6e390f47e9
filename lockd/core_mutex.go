package lockd

import "sync"

// hostMutex is the type of core.mu. There are two ways to release it:
//
//   - Host.unlock first flushes the commands, events and notices that the critical section
//     produced. It is always correct.
//   - Unlock flushes nothing, and is only for critical sections that produce no output.
//
// Outside tests, AssertHeld and AssertNotHeld are no-ops that the compiler removes.
// core_mutex_test.go defines checking versions of both methods and of Unlock.
type hostMutex struct {
	noAssertions //nolint:unused // the tests hide its methods
	sync.Mutex
	hasUnflushedOutput func() bool // for the check in tests; may be nil
}

type noAssertions struct{} //nolint:unused // as above

// AssertHeld declares that the calling function requires the mutex to be held.
func (noAssertions) AssertHeld() {} //nolint:unused // as above

// AssertNotHeld declares that the mutex must not be held, because the calling function may block or
// may acquire the mutex itself.
func (noAssertions) AssertNotHeld() {} //nolint:unused // as above
