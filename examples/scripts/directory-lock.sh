#!/bin/sh
# Directories can be locked too, through DIR/.lock. An EX lock on a directory excludes all locks
# below it. Each lock below the directory automatically takes an intent lock on it.
#
# What ends it: a daemon restart, or a partition that outlasts the host's lease, takes the locks
# away. The default fence then terminates the shell before the next holder starts.
set -eu
cd "${LOCKS:-/locks}"

mkdir -p db/tables
touch db/tables/a db/tables/b

exec 8<db/tables/a@pr                     # a reader
status=0; flock -n db/.lock true 8<&- || status=$?
echo "the whole of db while db/tables/a is read: $status"
test "$status" = 1
exec 8<&-

exec 9<db@ex                              # the same as db/.lock@ex, for maintenance
status=0; lockfs run -n -m cr db/tables/b true 9<&- || status=$?
echo "db/tables/b while all of db is held: $status"
test "$status" = 1
exec 9<&-
lockfs run -n -m cr db/tables/b -- echo "db/tables/b is free again"

rm -r db
