// Package heap keeps a large heap from doubling between garbage collections, as it would by default.
// This is for memory, not for speed: the manual's figure for a daemon at its limits depends on it.
// By the time that make memory has created a million files and 1 GiB of values, the daemon has used
// 2.8 GiB, compared with 4.2 GiB without this package.
package heap
