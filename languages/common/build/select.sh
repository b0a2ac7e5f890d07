# shellcheck shell=sh
# Prints the files to pack, each followed by a zero byte. A build driver runs this in the project.
#
# The project's command may have generated files by now, so this asks `dhow build` to select them again: it renames `ready`
# to `asked`, and waits until `dhow build` renames it back. Plain files also work from a container that mounts the project.
set -eu
cd ./.dhow/selection
# Another build of this project takes the markers with it when it ends, and they are back within a moment.
[ -e ready ] || sleep 1
if mv ready asked 2>/dev/null; then
    # A `dhow build` that was killed never answers. One that is at work has renamed the file to `busy`, and gets more time.
    tries=0 limit=1000
    while [ ! -e ready ] && [ $((tries += 1)) -le $limit ]; do
        [ ! -e busy ] || limit=90000
        sleep 0.01
    done
fi
[ -e ready ] || echo "warning: no \`dhow build\` answers in this folder, so files added since it last did are not packed" >&2
cat messages >&2
[ -e files ] && cat files
