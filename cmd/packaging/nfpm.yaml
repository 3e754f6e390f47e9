# The nfpm configuration for the .deb and the .rpm. build.sh sets the variables and runs nfpm in a
# directory that contains the files.
name: lockfs
version: ${VERSION}
release: ${RELEASE}
arch: ${ARCH}
platform: linux
section: admin
priority: optional
maintainer: ${MAINTAINER}
vendor: The lockfs authors
homepage: https://github.com/lockfs/lockfs
# lockfs is under the MIT license. The others are those of Go and of the modules in the binary, and
# licenses.sh fails if one is missing here.
license: MIT AND Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND MPL-2.0
description: |-
  distributed lock manager with a file system interface
  Every host in a cluster mounts the same replicated tree of files. Opening a
  file for writing locks it across the cluster, and closing it releases the
  lock. Shell scripts, flock(1), Python and git can therefore take locks
  without a client library.
recommends: [fuse3] # ordinary users mount with it; root does not need it
contents:
  - {type: tree, src: usr, dst: /usr}
  - {src: changelog.gz, dst: /usr/share/doc/lockfs/changelog.Debian.gz, packager: deb}
  - {src: lintian-overrides, dst: /usr/share/lintian/overrides/lockfs, packager: deb}
  - {type: dir, dst: /etc/lockfs}
  - {type: config|noreplace, src: lockfs.toml, dst: /etc/lockfs/lockfs.toml, file_info: {mode: 0644}}
  - {type: config|noreplace, src: needrestart.conf, dst: /etc/needrestart/conf.d/lockfs.conf, file_info: {mode: 0644}}
  - {type: symlink, src: ../site-functions/_lockfs, dst: /usr/share/zsh/vendor-completions/_lockfs, packager: deb}
scripts:
  postinstall: scripts/after-install.sh
  preremove: scripts/before-remove.sh
  postremove: scripts/after-remove.sh
rpm:
  buildhost: localhost
