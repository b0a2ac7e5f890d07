# Builds and runs the languages' test applications with the newest toolchains and libraries. See languages/README.md.
name: Latest toolchains

on:
  schedule:
    - cron: '17 4 * * 1'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  languages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The newest stable Rust.
    container:
      image: rust:bookworm
      options: --init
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
          go-version: stable
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: latest
      # The builds of actions/setup-python are for Ubuntu.
      - name: Install the newest Python and GCC
        run: |
          micromamba create --yes --prefix /opt/toolchains --channel conda-forge python gcc_impl_linux-64
          mkdir /opt/bin
          ln -s /opt/toolchains/bin/python3 /opt/bin
          printf '#!/bin/sh\nexec /opt/toolchains/bin/x86_64-conda-linux-gnu-cc --sysroot=/ "$@"\n' >/opt/bin/cc
          chmod +x /opt/bin/cc
          echo /opt/bin >>"$GITHUB_PATH"
      - name: Install the languages' tools
        run: sed -n 's/^tool_\([a-z0-9-]*\)().*/\1/p' languages/*/tools.sh | xargs .ci/install system rust nextest
      - run: cargo xtask test --test templates
        env:
          DHOW_TEST_LATEST: '1'
          DHOW_REQUIRE_TOOLS: '1'
