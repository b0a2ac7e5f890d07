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
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache/restore@v4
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
        uses: actions/cache/save@v4
        with:
          path: |
            ~/.cache/dhow-tests
            ~/.cache/go-build
          key: ci-${{ github.sha }}
