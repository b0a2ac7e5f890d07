# shellcheck shell=bash
# The Debian package runs the sample. It is installed into the overlays of the sandbox.
# shellcheck source=../lib/common.sh
source "$HERE/lib/common.sh"

dpkg --install release/dhow_*_"$(dpkg --print-architecture)".deb
runs_sample deb /usr/bin/dhow /usr/share/dhow-samples/hello-http
dpkg --purge dhow
test ! -e /usr/bin/dhow
