// Package web serves HTTP requests to a daemon: /metrics, /healthz, /readyz and a status page for
// people.
//
// The page is page.html with its style sheet and scripts, embedded as they are. It fetches
// /status.json every second. The daemon decides what counts as a problem (health.go), so the page
// says the same with and without JavaScript.
//
// It is read-only and has no authentication. So it shows only what anyone may know: host names,
// addresses, versions and counts. It shows names of files and processes only on a loopback address,
// and only those that every user of the machine can see in .lockfs. The number, size and duration
// of requests are limited. The status page reads many locks, so its contents are made at most once
// a second.
//
// The package has no compatibility promise. It is outside of internal only because tests import it.
package web
