// Package heap keeps a large heap from doubling between garbage collections, as it would by default.
// This is for memory, not for speed: the manual's figure for a daemon at its limits depends on it.
package heap
