# shellcheck shell=sh
# Prints the files to pack, each followed by a zero byte. A build driver runs this in the project.
#
# The project's command may have generated files by now, so this asks `dhow build` to select them again: it renames `ready`
# to `asked`, and waits until `dhow build` renames it back. Plain files also work from a container that mounts the project.
set -eu
cd .dhow/selection
if mv ready asked 2>/dev/null; then
    # A `dhow build` that was killed never answers. One that is at work has renamed the file to `busy`, and gets more time.
    tries=0 limit=1000
    while [ ! -e ready ] && [ $((tries += 1)) -le $limit ]; do
        [ ! -e busy ] || limit=90000
        sleep 0.01
    done
fi
[ -e ready ] || echo "note: packing the files that the last \`dhow build\` selected" >&2
cat messages >&2
[ -e files ] && cat files
