# shellcheck shell=bash
# A user without root installs from a mirror and runs the sample.
# shellcheck source=../lib/common.sh
source "$HERE/lib/common.sh"

start mirror python3 -m http.server --bind 127.0.0.1 --directory release 8000
eventually get --output install.sh http://127.0.0.1:8000/install.sh
SECONDS=0
as_user script sh "$WORK/install.sh" --from http://127.0.0.1:8000
runs_sample script .local/bin/dhow .local/share/dhow-samples/hello-http
is_position_independent script/.local/bin/dhow
as_user script sh "$WORK/install.sh" --uninstall
test ! -e script/.local/bin/dhow
