# Publishes a release for each tag vVERSION. See docs/operate/releases.md.
name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  release:
    needs: ci
    permissions:
      contents: write
    environment: release
    runs-on: ubuntu-24.04
    # GitHub's maximum. The build takes four to five processor hours, and a runner has at least two cores.
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: '3.15'
      - name: Check that the tag is the workspace's version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes debian-archive-keyring qemu-user
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
          rustup target add {x86_64,aarch64}-unknown-linux-musl wasm32-wasip2
          .ci/install wasi-sdk
          echo "WASI_SDK_PATH=$PWD/target/guest-tools/wasi-sdk" >>"$GITHUB_ENV"
          python3 -m venv "$RUNNER_TEMP/zig"
          "$RUNNER_TEMP/zig/bin/pip" install -r xtask/release-tools.txt
          echo "$RUNNER_TEMP/zig/bin" >>"$GITHUB_PATH"
      - name: Check the dependencies' advisories
        run: |
          cargo install --locked cargo-deny@0.19.0
          cargo deny check advisories
      - name: Build, test and sign
        env:
          SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
        run: |
          key=$(mktemp)
          trap 'rm -f "$key"' EXIT
          echo "${SIGNING_KEY:?the secret RELEASE_SIGNING_KEY is not set}" >"$key"
          unset SIGNING_KEY
          cargo xtask dist --key "$key" \
            --base-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/dist/release/*

  # A job of its own, so that it can be repeated without the build.
  announce:
    needs: release
    permissions:
      contents: write
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          ref: ${{ github.event.repository.default_branch }}
      - name: Run the README's install line, and write the address into it
        run: deploy/announce.sh "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/latest/download"
      # The address stays the same, so only the first release changes anything.
      - name: Commit the address
        run: |
          git diff --quiet && exit
          git config user.name 'github-actions[bot]'
          git config user.email '41898282+github-actions[bot]@users.noreply.github.com'
          git commit --all -m 'Name the download address' -m "$GITHUB_REF_NAME is published there."
          git push
