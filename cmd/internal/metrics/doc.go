// Package metrics collects the metrics of a daemon for Prometheus. .lockfs/metrics and /metrics
// show them.
//
// The package counts nothing itself. For each scrape it reads the counters of the daemon's parts,
// so that metrics cost a lock request nothing. The names follow the conventions of Prometheus: base
// units (seconds, bytes), and _total for counters.
//
//	lockd.Host.Status ─┐
//	lockd.Host.View ───┤
//	cluster.Node ──────┼─► Collector ─► Registry ─► text
//	fs.Mounted ────────┤
//	Go, /proc/self ────┘
package metrics
