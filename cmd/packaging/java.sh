#!/usr/bin/env bash
# Builds the jar of fs/java for make dist, without Maven or a network. The same sources and JDK yield
# the same bytes.
#
#   cmd/packaging/java.sh DIR   writes DIR/lockfs-VERSION.jar, with the version of pom.xml
#
# It needs a JDK of version 17 or later, in JAVA_HOME or on the PATH. Without one, it exits with 77.
set -eu
[ $# = 1 ] || { echo "usage: $0 DIR" >&2; exit 2; }
out=$(realpath -m "$1")
cd "$(dirname "$0")/../../fs/java"
export LC_ALL=C.UTF-8 TZ=UTC PATH=${JAVA_HOME:+$JAVA_HOME/bin:}$PATH

if ! javac --release 17 -version >/dev/null 2>&1; then
	echo "the jar needs a JDK of version 17 or later; on Debian: apt install default-jdk-headless" >&2
	exit 77
fi

# pom_field NAME prints the first element of pom.xml that has this name.
pom_field() { sed -n "s,.*<$1>\(.*\)</$1>.*,\1,p" pom.xml | head -n 1; }

version=$(pom_field version)
date=$(pom_field project.build.outputTimestamp)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

mapfile -t sources < <(find src/main/java -name '*.java' | sort)
javac --release 17 -encoding UTF-8 -g --module-version "$version" -d "$work" "${sources[@]}"
install -D -t "$work/META-INF" LICENSE
# With this file, mvn install:install-file needs no coordinates.
install -D -t "$work/META-INF/maven/io.github.lockfs/lockfs" pom.xml

mkdir -p "$out"
cd "$work"
mapfile -t files < <(find . -type f -printf '%P\n' | sort)
jar --create --date "$date" --file "$out/lockfs-$version.jar" "${files[@]}"
