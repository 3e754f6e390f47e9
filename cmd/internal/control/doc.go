// Package control gives commands access to a daemon, through its mount alone. It finds the mount
// that contains a path, reads the listings below .lockfs, sends commands to .lockfs/control, and
// reads the locks of inherited descriptors. It takes no locks: that is package fs/client, which the
// commands import as locks.
//
//	/proc/self/mountinfo ─► Mount ─► .lockfs/held, .lockfs/waiting ─► Lock
//	                           └──► .lockfs/status, .lockfs/hosts  ─► Fields
package control
