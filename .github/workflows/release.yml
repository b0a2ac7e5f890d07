# Publishes a release for each tag vVERSION. See docs/operate/releases.md.
name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

jobs:
  # These checks take minutes, and the next two jobs hours.
  check:
    environment: release
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check that the tag is the workspace's version
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "::error::Cargo.toml does not have the version of the tag $GITHUB_REF_NAME" && exit 1; }
      - name: Check that the secret is a private key
        env:
          SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
        run: |
          openssl pkey -passin pass: -noout -text_pub <<<"$SIGNING_KEY" | grep prime256v1 ||
            { echo '::error::the secret RELEASE_SIGNING_KEY is not an unencrypted private P-256 key' && exit 1; }
      - name: Check the dependencies' advisories
        run: |
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
          cargo install --locked cargo-deny@0.19.0
          cargo deny --locked check advisories

  ci:
    needs: check
    uses: ./.github/workflows/ci.yml

  build:
    needs: ci
    environment: release
    runs-on: ubuntu-24.04
    # GitHub's maximum. The build takes three to five processor hours, and a runner has at least two cores.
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
      - name: Build, test and sign
        env:
          SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
        run: |
          key=$(mktemp)
          trap 'rm -f "$key"' EXIT
          echo "$SIGNING_KEY" >"$key"
          unset SIGNING_KEY
          cargo xtask dist --key "$key" \
            --base-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: target/dist/release

  # This job and the next can be repeated without the build.
  publish:
    needs: build
    permissions:
      contents: write
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    outputs:
      is-latest: ${{ steps.publish.outputs.is-latest }}
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: release
      # The README installs the latest release, which must be neither a candidate nor a patch of an older version.
      - name: Publish
        id: publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          tag=$GITHUB_REF_NAME
          published=$(gh release list --exclude-drafts --exclude-pre-releases --json tagName --jq '.[].tagName')
          is_candidate=false
          is_latest=false
          if [[ $tag == *-* ]]; then
            is_candidate=true
          elif [[ $(printf '%s\n' "$published" "$tag" | grep '^v[0-9]' | sort --version-sort | tail -n 1) == "$tag" ]]; then
            is_latest=true
          fi
          gh release create "$tag" --verify-tag --generate-notes --prerelease=$is_candidate --latest=$is_latest release/*
          echo "is-latest=$is_latest" >>"$GITHUB_OUTPUT"

  announce:
    needs: publish
    if: needs.publish.outputs.is-latest == 'true'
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
