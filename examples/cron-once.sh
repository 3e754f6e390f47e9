#!/bin/sh
# A cron job that every host starts and one host does. The line in each crontab is
#
#   0 3 1 * *  lockfs run --once-per month /locks/report -- /usr/local/bin/report
#
# The other hosts exit with 0, whether the job still runs or is done. The value says when it began.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts of three hosts; to try it, one host is enough

runs=$(for mount in "$a" "$b" "$c"; do lockfs run --once-per month "$mount/report" -- echo the job runs & done; wait)
echo "$runs"
test "$runs" = "the job runs"
test -z "$(lockfs run --once-per month "$c/report" -- echo the job runs)"     # a host whose clock is behind
flock -s "$a/report" cat "$a/report"

until rm "$a/report" 2>/dev/null; do sleep 0.05; done        # succeeds once all hosts know that it is free
