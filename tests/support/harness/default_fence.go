package harness

import "os"

// usesDefaultFence is set by UseDefaultFence.
var usesDefaultFence bool

// UseDefaultFence lets this package's daemons terminate holders, as they do by default. Call it before
// Main. It enters a PID namespace; see EnterPIDNamespace.
func UseDefaultFence() {
	EnterPIDNamespace()
	usesDefaultFence = true
}

// spareHolders turns the default fence off, unless the package has asked for it. Most tests keep a
// holder alive after a loss in order to look at its errors, and have no PID namespace.
func spareHolders() {
	if usesDefaultFence {
		return
	}
	if err := os.Setenv("LOCKFS_DEFAULT_FENCE", "false"); err != nil {
		exitWith(err)
	}
}
