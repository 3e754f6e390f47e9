// Package heap tunes the garbage collector of the Go runtime for a daemon. A small heap gets room
// to grow, so that it is seldom collected. A large one gets less room than by default, and is moved
// into huge pages.
package heap

// Tune adjusts the collector at once and after each collection, until the process ends. A process
// calls it once.
func Tune() {
	tuneGCPercent()
	keepHeapInHugePages()
}
