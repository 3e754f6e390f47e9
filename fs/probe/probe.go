// Package probe decides which daemons package client accepts. Applications need format level 6, but
// `lockfs register` and `lockfs watch` must also work during a rolling upgrade.
//
// The Go API of this package has no compatibility promise.
package probe

import "sync/atomic"

// A Feature is an alias suffix for a directory's .lock. A stat(2) of that alias fails with EINVAL
// unless the daemon has the feature.
type Feature string

const (
	// KeyFiles is format level 6.
	KeyFiles Feature = "@nl,level=6"
	// KeyOptions means that the daemon accepts a package's requests, at any format level. Below
	// level 6, it makes their directory ephemeral.
	KeyOptions Feature = "@nl,level=1"
	// Listings is all that following one file needs. A daemon of 0.12 has it.
	Listings Feature = "@nl,values"
)

var required atomic.Pointer[Feature]

// Require replaces KeyFiles as the requirement of the whole process.
func Require(f Feature) { required.Store(&f) }

// Required returns the feature that package client checks for.
func Required() Feature {
	if f := required.Load(); f != nil {
		return *f
	}
	return KeyFiles
}
