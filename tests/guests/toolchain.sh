# shellcheck shell=bash
# Locates test tools. Sourced by the scripts that install them, build guests with them or run clients.

# The links to the tools that `.ci/install` has installed.
tools=${GUEST_TOOLS:-$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")/target/guest-tools}
PATH=$tools/bin:$PATH

# Go compiles Kubernetes' packages faster without inlining and debug information. Its cache holds a package once for each
# set of flags, so all clients are built and checked with these.
# shellcheck disable=SC2034 # The scripts that source this file use it.
go_flags=(-buildvcs=false "-gcflags=all=-l -dwarf=false")

# tool NAME: prints the path of a tool, or fails if it is not installed or too old.
tool() {
    case $1 in
        go | gofmt) is_at_least go1.27 go env GOVERSION ;;
        javac) is_at_least "javac 25" javac --version ;;
        mvn) is_at_least 3.10 mvn --batch-mode --quiet --version ;;
        node | npm) is_at_least v26 node --version ;;
        python3) is_at_least "Python 3.15" python3 --version ;;
    esac && command -v "$1"
}

# is_at_least VERSION COMMAND...: checks the version that a command prints.
is_at_least() { printf '%s\n' "$1" "$("${@:2}" 2>/dev/null)" | sort --version-sort --check=quiet; }

# missing MESSAGE: exits with the status that tells a test to skip.
missing() {
    echo "$*" >&2
    exit 77
}
