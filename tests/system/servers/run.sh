#!/usr/bin/env bash
# make test-servers: runs the Python package in Debian's gunicorn, uWSGI and Celery, through a
# reload, a restart and a partition. It needs root. The logs are in build/servers.
#
# Arguments select tests, as in `run.sh UWSGI`. LOCKFS_BIN names a binary to use instead of a new
# build. Everything runs in its own namespaces, with a timeout of LIMIT seconds (default: 1200).
set -eu
cd "$(dirname "$0")/../../.."
# shellcheck source=tests/scripts/tools.bash
. tests/scripts/tools.bash

if [ "$(id -u)" != 0 ]; then
	echo "make test-servers needs root" >&2
	exit 1
fi
apt_install fuse3 iproute2 gunicorn python3-gevent uwsgi-core uwsgi-plugin-python3 \
	python3-celery python3-redis redis-server

export LOGS=$PWD/build/servers
rm -rf "$LOGS"
mkdir -p "$LOGS"
if [ -z "${LOCKFS_BIN:-}" ]; then
	export LOCKFS_BIN=$LOGS/lockfs
	go build -o "$LOCKFS_BIN" ./cmd/lockfs
fi

export PYTHONPATH=$PWD/fs/python:$PWD/tests/system/servers
export PYTHONDONTWRITEBYTECODE=1
timeout --foreground --signal KILL "${LIMIT:-1200}" \
	unshare --mount --net --pid --fork --kill-child --mount-proc --propagation private \
	/usr/bin/python3 tests/system/servers/test_servers.py --verbose --failfast "$@"
