#!/bin/sh
# Service discovery: three replicas of a web server register their addresses, and nginx follows the
# list. One replica is stopped and one crashes, and every request succeeds. It needs nginx and curl,
# and uses the files in examples/nginx, which also has systemd units.
#
# What ends it: nothing in lockfs. While a replica's host is without its daemon or its cluster, the
# replica keeps running, and it registers again afterward. While nginx's host is, nginx keeps its last
# list.
set -eu
a=${LOCKS:-/locks} b=${LOCKS2:-$a} c=${LOCKS3:-$a}     # mounts on three hosts; one host is enough to try it
recipe=$(dirname "$0")/../nginx
net=127.$(($$ / 256 % 128 + 64)).$(($$ % 256))         # loopback addresses for this run
PATH=$PATH:/usr/sbin
if ! nginx=$(command -v nginx) || ! command -v curl >/dev/null; then
	echo "needs nginx and curl (on Debian: sudo apt install nginx-light curl)" >&2
	exit 77
fi
work=$(mktemp -d)
started=
trap 'kill $started 2>/dev/null || true; wait; rm -rf "$work"' EXIT

configure() { # NAME: reads the http block of an nginx that needs no root, and writes NAME/nginx to run it
	mkdir "$work/$1"
	{
		echo "daemon off; pid pid; events {} http { access_log off;"
		for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path temp;"; done
		cat
		echo "}"
	} >"$work/$1/nginx.conf"
	printf '#!/bin/sh\nexec "%s" -p "%s" -c nginx.conf -e log "$@"\n' "$nginx" "$work/$1" >"$work/$1/nginx"
	chmod +x "$work/$1/nginx"
}
replica() { # MOUNT NAME ADDRESS: the web server is an nginx too, and answers with its name
	echo "server { listen $3; return 200 $2; }" | configure "$2"
	lockfs register --check "curl -fs --noproxy '*' $3" "$1/web/$2" "$3" -- "$work/$2/nginx" -g 'master_process off;' &
	started="$started $!"
}
list() { # MOUNT: prints the name and address of each member
	sed -n 's/^value name=\([^ ]*\) .* token=[0-9]* data=/\1=/p' "$1/web/.lock@nl,values" | paste -sd' '
}
request() { curl -fsS --noproxy '*' "$net.9:8000" && echo; }
follows() { # COUNT: sends requests until nginx has that many replicas
	until [ "$(wc -l <"$work/web.servers")" = "$1" ]; do request >/dev/null; done
	request >/dev/null
	echo "members: $(list "$c")"
}

sed "s|/etc/nginx|$work|g; s|listen |&$net.9:|" "$recipe/web.conf" | configure proxy
sed "s|/etc/nginx|$work|g; s|/run/nginx.pid|$work/proxy/pid|g" "$recipe/write-upstreams" >"$work/write-upstreams"
"$work/proxy/nginx" &
started=$!
until [ -s "$work/proxy/pid" ]; do kill -0 $!; sleep 0.05; done
PATH=$work/proxy:$PATH lockfs watch --members "$c/web" -- sh -e "$work/write-upstreams" &
started="$started $!"

replica "$a" one "$net.1:8080"; one=$!
replica "$b" two "$net.2:8080"; two=$!
replica "$c" three "$net.3:8080"; three=$!
for name in one two three; do
	until [ "$(request 2>/dev/null)" = $name ]; do sleep 0.05; done
done
follows 3

kill $one                                              # a replica is stopped
follows 2
kill -9 "$(cat "$work/two/pid")"                       # another one crashes
follows 1
test "$(request)" = three

kill $three
wait $one $two $three || true
until rmdir "$a/web" 2>/dev/null; do sleep 0.05; done  # succeeds once all hosts know that it is empty
