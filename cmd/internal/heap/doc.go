// Package heap tunes the Go garbage collector for the daemon. A small heap gets extra headroom, so
// that it is rarely collected. A large heap gets less headroom than the default, and is moved into
// huge pages.
package heap

// Tune adjusts the collector now and after every collection, for the life of the process. Call it
// only once.
func Tune() {
	tuneGCPercent()
	keepHeapInHugePages()
}
