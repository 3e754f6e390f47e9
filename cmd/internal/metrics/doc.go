// Package metrics exports a daemon's Prometheus metrics, which are served at .lockfs/metrics and
// over HTTP at /metrics.
//
// The package counts nothing itself. On each scrape it reads the counters that the daemon's
// components already keep, so metrics add no cost to a lock request. Names follow the Prometheus
// conventions: base units (seconds, bytes), and _total for counters.
//
//	lockd.Host.Status ─┐
//	lockd.Host.View ───┤
//	cluster.Node ──────┼─► Collector ─► Registry ─► text
//	fs.Mounted ────────┤
//	Go, /proc/self ────┘
package metrics
