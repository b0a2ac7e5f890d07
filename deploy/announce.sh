#!/usr/bin/env bash
# Writes the address of a published release into the install lines of the README and the manual, but only after the
# README's new line has installed Dhow into a temporary directory. See docs/operate/releases.md.
set -euo pipefail
cd "$(dirname "$0")/.."

# The address becomes part of a shell command and of a replacement of `sed`.
if (($# != 1)) || [[ ! $1 =~ ^https?://[A-Za-z0-9._:/+-]+$ ]]; then
    echo "usage: announce.sh URL, where URL is the release's folder, and has only letters, digits and ._:/+-" >&2
    exit 2
fi
edits=(
    -e "/^curl /s|[^ ]*/install\.sh\"\?|${1%/}/install.sh|"
    # The notice, and the empty line after it.
    -e '/^Dhow has no public download yet/,+1d'
)

line=$(sed "${edits[@]}" README.md | grep '^curl .*/install\.sh') || { echo 'README.md has no install line' >&2 && exit 1; }
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
echo "$line"
env -u DHOW_BASE_URL DESTDIR="$scratch" bash -o pipefail -c "$line"
# The shell also succeeds on an empty download.
[[ $(find "$scratch" -path '*/bin/dhow') ]] || { echo 'the line has installed nothing' >&2 && exit 1; }

sed -i "${edits[@]}" README.md docs/start/install.md
echo "README.md and docs/start/install.md name ${1%/}."
