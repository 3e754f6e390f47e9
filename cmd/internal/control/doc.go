// Package control lets commands query and control a daemon using only its mount. It finds the mount
// that contains a path, reads the listings under .lockfs, sends commands to .lockfs/control, and
// inspects the locks of inherited descriptors. It does not take locks; for that, commands use
// package fs/client, which they import as locks.
//
//	/proc/self/mountinfo ─► Mount ─► .lockfs/held, .lockfs/waiting ─► Lock
//	                           └──► .lockfs/status, .lockfs/hosts  ─► Fields
package control
