package lockd

import "sync"

// hostMutex is the type of core.mu. There are two ways to release it:
//
//   - core.unlock passes on the commands, events and notices that the critical section has put out.
//     It is always correct.
//   - Unlock passes nothing on. It is for a section that has put nothing out.
//
// The assertions are empty here, so the compiler removes them. The tests of this package replace
// them, and Unlock, with methods that check: see mutex_test.go.
type hostMutex struct {
	noAssertions //nolint:unused // the tests hide its methods
	sync.Mutex
	host *Host // for the checks
}

type noAssertions struct{} //nolint:unused // as above

// AssertHeld begins a function whose caller must hold the mutex.
func (noAssertions) AssertHeld() {} //nolint:unused // as above

// AssertNotHeld begins a function that may block, or that locks the mutex itself.
func (noAssertions) AssertNotHeld() {} //nolint:unused // as above
