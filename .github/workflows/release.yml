# Builds the files of a release, and attaches them to the run. It publishes nothing; see
# "Make a release" in .github/CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  dist:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # libdlm requires the C library that it was built with, so build on Debian 12.
    container:
      image: golang:1.26-bookworm
    defaults:
      run:
        shell: bash
    env:
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - name: Check that the packages have a maintainer
        run: |
          if [ -z "$DEBFULLNAME" ] || [ -z "$DEBEMAIL" ]; then
            echo "::error::Set the repository variables DEBFULLNAME and DEBEMAIL to the maintainer's name and address."
            exit 1
          fi
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install the C compiler for arm64, and the JDK
        run: |
          apt-get update -q
          apt-get install -q -y --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross default-jdk-headless
      - run: make dist 2>&1 | tee "$RUNNER_TEMP/dist.log"
      - name: Check that nothing was skipped, and that the version matches the tag
        run: |
          if grep '^skipped ' "$RUNNER_TEMP/dist.log"; then
            exit 1
          fi
          if [ ! -e "build/dist/lockfs_${GITHUB_REF_NAME#v}_amd64.tar.gz" ]; then
            echo "::error::The tag $GITHUB_REF_NAME does not match Version in cmd/internal/daemon/command.go."
            exit 1
          fi
      - uses: actions/upload-artifact@v6
        with:
          name: lockfs-${{ github.ref_name }}
          path: build/dist
          if-no-files-found: error
