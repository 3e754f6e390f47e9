#!/bin/sh
# A cron job that is scheduled on every host, but runs on only one. Each crontab contains:
#
#   0 3 1 * *  lockfs run --once-per month /locks/report -- /usr/local/bin/report
#
# The other hosts wait for the outcome, and exit with 0 if the job has succeeded. The file's value
# records when it started.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, terminates a
# running job. No host repeats it in that period, unless you add --retry-failed.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts on three hosts; one host is enough to try it

runs=$(for mount in "$a" "$b" "$c"; do lockfs run --once-per month "$mount/report" -- echo the job runs & done; wait)
echo "$runs"
test "$runs" = "the job runs"
runs=$(lockfs run --once-per month "$c/report" -- echo the job runs)     # a host whose clock is behind
test -z "$runs"
flock -s "$a/report" cat "$a/report"

until rm "$a/report" 2>/dev/null; do sleep 0.05; done        # succeeds once all hosts know that it is free
