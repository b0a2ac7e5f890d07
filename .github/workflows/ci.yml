# Runs `.ci/run`. See docs/internals/testing.md.
name: CI

on:
  pull_request:
  # Fills the cache that pull requests start from.
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The tests need Debian's packages, and root with namespaces and loop devices.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-go@v6
        with:
          go-version: '1.27'
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Debian's versions are too old, and the builds of actions/setup-python are for Ubuntu.
      - name: Install Python, Java, Maven and GCC
        run: |
          micromamba create --yes --prefix /opt/toolchains --channel conda-forge \
            python=3.15 openjdk=25 maven=3.10 gcc_impl_linux-64=16
          mkdir /opt/bin
          for program in python3 java javac mvn; do ln -s "/opt/toolchains/bin/$program" /opt/bin; done
          printf '#!/bin/sh\nexec /opt/toolchains/bin/x86_64-conda-linux-gnu-cc --sysroot=/ "$@"\n' >/opt/bin/cc
          chmod +x /opt/bin/cc
          echo /opt/bin >>"$GITHUB_PATH"
      - uses: actions/cache/restore@v5
        with:
          path: |
            ~/.cache/dhow-tests
            ~/.cache/go-build
          key: ci-${{ github.sha }}
          restore-keys: ci-
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
      # Also after a run that has failed or was cancelled.
      - if: always() && github.ref == 'refs/heads/main'
        uses: actions/cache/save@v5
        with:
          path: |
            ~/.cache/dhow-tests
            ~/.cache/go-build
          key: ci-${{ github.sha }}
