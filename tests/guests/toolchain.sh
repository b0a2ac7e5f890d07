# shellcheck shell=bash
# Locates test tools. Sourced by the scripts that install them, build guests with them or run clients.

# The links to the tools that `.ci/install` has installed. Go and Node.js are among them if PATH has none.
tools=${GUEST_TOOLS:-$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")/target/guest-tools}
PATH=$PATH:$tools/bin

# Go compiles Kubernetes' packages faster without inlining and debug information. Its cache holds a package once for each
# set of flags, so all clients are built and checked with these.
# shellcheck disable=SC2034 # The scripts that source this file use it.
go_flags=(-buildvcs=false "-gcflags=all=-l -dwarf=false")

# tool NAME: prints the path of a tool, or fails if it is not installed.
tool() { PATH=$tools/bin:$PATH command -v "$1"; }

# missing MESSAGE: exits with the status that tells a test to skip.
missing() {
    echo "$*" >&2
    exit 77
}
