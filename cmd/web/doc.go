// Package web is the daemon's HTTP server. It serves /metrics, /healthz, /readyz and a
// human-readable status page.
//
// The page consists of page.html, its style sheet and its scripts, which are embedded without a
// build step. It polls /status.json every second. The daemon decides what counts as a problem
// (health.go), so the page reports the same with and without JavaScript.
//
// The server is read-only and has no authentication, so it shows only public information: host
// names, addresses, versions and counts. File and process names appear only on a loopback address,
// and only if every user on the machine can see them in .lockfs. The number, size and duration of
// requests are limited. Building the status page reads many locks, so its contents are cached for a
// second.
//
// The package makes no compatibility promise. It is outside internal only because tests import it.
package web
