// Package heap keeps a large heap from doubling between garbage collections, as it would by default.
// This is for memory, not for speed: the manual's figure for a daemon at its limits depends on it.
// With a million files and 1 GiB of values, as in make memory, the daemon peaks at 2.8 GiB, and
// without this package at 4.2 GiB.
package heap
