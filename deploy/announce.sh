#!/usr/bin/env bash
# Writes the address of a published release into the install lines of the README and the manual, but only after the
# README's new line has installed that release into a temporary directory, and all its files have matched their
# checksums. See docs/operate/releases.md.
set -euo pipefail
cd "$(dirname "$0")/.."

# The address becomes part of a shell command and of a replacement of `sed`.
if (($# != 1)) || [[ ! $1 =~ ^https?://[A-Za-z0-9._:/~+-]+$ ]]; then
    echo "usage: announce.sh URL, where URL is the release's folder, and has only letters, digits and ._:/~+-" >&2
    exit 2
fi
url=${1%/}
edits=(
    -e "/^curl /s|[^ ]*/install\.sh\"\?|$url/install.sh|"
    # The notice, and the empty line after it.
    -e '/^Dhow has no public download yet/,+1d'
)

download() { curl -fsSLO "$url/$1" || { echo "cannot download $url/$1" >&2 && exit 1; }; }

line=$(sed "${edits[@]}" README.md | grep '^curl .*/install\.sh') || { echo 'README.md has no install line' >&2 && exit 1; }
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
echo "$line"
env -u DHOW_BASE_URL DESTDIR="$scratch" bash -o pipefail -c "$line"
# The shell also succeeds on an empty download.
binary=$(find "$scratch" -path '*/bin/dhow')
[[ $binary ]] || { echo 'the line has installed nothing' >&2 && exit 1; }
version=$("$binary" --version | grep -o '[0-9][^ ]*' | head -n 1)
(
    cd "$scratch"
    for file in SHA256SUMS SHA256SUMS.sig; do download "$file"; done
    grep -qF " dhow-$version-$(uname -m)-" SHA256SUMS ||
        { echo "the line installs $version, which $url lacks: check --base-url" >&2 && exit 1; }
    while read -r _ file; do download "$file"; done <SHA256SUMS
    sha256sum --check --quiet SHA256SUMS
)

sed -i "${edits[@]}" README.md docs/start/install.md
echo "README.md and docs/start/install.md name $url."
