// Package settings reads and checks the settings of `lockfs mount`.
//
//	flag > LOCKFS_… > --config file > stored settings > default ─► Options
//
// The daemon calls [Options.Register] and then [Options.Load]. An error names the flag, the
// variable or the line that a wrong value came from. Checks that read keys or try ports are
// separate calls, since a reload makes them at another time than a start.
//
// Other commands find the daemon's data directory with [DataDirFlags]. [ReadSetup] tells them with
// which settings a daemon would start, and where each one comes from.
package settings
