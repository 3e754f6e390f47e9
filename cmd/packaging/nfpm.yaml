# The contents of the .deb and the .rpm, for nfpm. build.sh runs it in a directory with the files,
# and sets the variables.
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
license: MIT
description: |-
  distributed lock manager that is a file system
  All hosts of a cluster mount the same tree. A process that opens a file for
  writing has it locked until it closes it, on every host. So whatever can open
  a file can lock: the shell, flock(1), Python, git.
recommends: [fuse3] # ordinary users mount with it; root does not need it
contents:
  - {type: tree, src: usr, dst: /usr}
  - {src: changelog.gz, dst: /usr/share/doc/lockfs/changelog.Debian.gz, packager: deb}
  - {src: lintian-overrides, dst: /usr/share/lintian/overrides/lockfs, packager: deb}
  - {type: dir, dst: /etc/lockfs}
  - {type: config|noreplace, src: lockfs.toml, dst: /etc/lockfs/lockfs.toml, file_info: {mode: 0644}}
  - {type: symlink, src: ../site-functions/_lockfs, dst: /usr/share/zsh/vendor-completions/_lockfs, packager: deb}
scripts:
  postinstall: scripts/after-install.sh
  preremove: scripts/before-remove.sh
  postremove: scripts/after-remove.sh
rpm:
  buildhost: localhost
