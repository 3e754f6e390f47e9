// Package settings loads and validates the settings of `lockfs mount`, in this order of precedence:
//
//	flag > LOCKFS_… > --config file > stored settings > default ─► Options
//
// The daemon calls [Options.Register] and then [Options.Load]. Errors name the flag, variable or
// line that the invalid value came from. Checks that read keys or probe ports are separate calls,
// because a reload runs them at a different point than a normal start.
//
// Other commands locate the daemon's data directory with [DataDirFlags]. [ReadSetup] tells them
// which settings a daemon would start with, and where each comes from.
package settings
