# The nfpm configuration for the libdlm packages. build.sh sets the variables and runs nfpm in a
# directory that contains the files.
name: lockfs-libdlm
version: ${VERSION}
release: ${RELEASE}
arch: ${ARCH}
platform: linux
section: libs
priority: optional
maintainer: ${MAINTAINER}
vendor: The lockfs authors
homepage: https://github.com/lockfs/lockfs
license: MIT
description: |-
  libdlm replacement that uses lockfs
  Programs linked against libdlm, the library for the Linux kernel's
  distributed lock manager, use lockfs instead when run with
  LD_LIBRARY_PATH=/usr/lib/lockfs. Other programs are not affected.
suggests: [lockfs] # a container needs only the mount
contents:
  - {type: tree, src: usr, dst: /usr}
  - {src: changelog.gz, dst: /usr/share/doc/lockfs-libdlm/changelog.Debian.gz, packager: deb}
overrides:
  deb:
    depends: ["libc6 (>= ${GLIBC})"]
  rpm:
    depends: ["glibc >= ${GLIBC}"]
rpm:
  buildhost: localhost
