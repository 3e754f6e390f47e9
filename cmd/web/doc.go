// Package web serves HTTP requests to a daemon: /metrics, /healthz, /readyz and a status page for
// people.
//
// The page is page.html with page.css, page.js and graph.js, embedded as they are. It asks for
// /status.json every second.
//
// It is read-only and has no authentication. So it shows only what anyone may know: host names,
// addresses, versions and counts. It shows names of files and processes only on a loopback address,
// and only those that every user of the machine can see in .lockfs. The number, size and duration
// of requests are limited. The status page reads many locks, so its contents are made at most once
// a second.
//
// The package has no compatibility promise. It is outside of internal only because tests import it.
package web
