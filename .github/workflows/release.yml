# Publishes the files of `make dist`, without the images, for a tag such as v0.6.0.
# This workflow has been checked with actionlint, and has never run.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, platform: linux-64}
          - {runner: ubuntu-24.04-arm, platform: linux-aarch64}
    runs-on: ${{ matrix.runner }}
    # Its libraries run on glibc 2.34.
    container: debian:12
    steps:
      - run: apt-get update && apt-get upgrade -y && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The profile-guided server needs GCC 16, and the manual Python 3.15. Debian 12 lacks both (docs/reference/releases.md).
      - uses: mamba-org/setup-micromamba@v2
        id: gcc
        with:
          environment-name: gcc
          create-args: gcc_impl_${{ matrix.platform }}=16 python=3.15
          init-shell: none
      - name: Choose the compiler and Python
        env:
          GCC_FOLDER: ${{ steps.gcc.outputs.environment-path }}
        run: |
          flags="--sysroot=/ -specs=builtin.specs -Wl,-rpath-link=/usr/lib/$(uname -m)-linux-gnu"
          echo "CC=$GCC_FOLDER/bin/$(uname -m)-conda-linux-gnu-gcc $flags" >>"$GITHUB_ENV"
          ln -s "$GCC_FOLDER/bin/python3.15" /usr/local/bin
      - name: Compare the tag with the version
        run: grep -F "WARREN_VERSION \"${GITHUB_REF_NAME#v}\"" node/base/version.h
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" && make dist PGO=1
      - name: Try the archive
        run: |
          mkdir /tmp/warren
          tar -C /tmp/warren --strip-components=1 -xf build/dist/warren-*-linux-*.tar.gz
          grep -F 'Needs glibc 2.34 ' /tmp/warren/share/doc/warren/libraries.txt
          /tmp/warren/bin/warren-cluster up
          /tmp/warren/bin/warren-cluster down
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: build/dist/warren*
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: built
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          # Both builds have the same source archive.
          for file in built/*/*; do cp "$file" .; done
          sha256sum warren* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Warren ${GITHUB_REF_NAME#v}" \
            --notes "[Changes]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)" warren* SHA256SUMS
