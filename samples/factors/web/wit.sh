#!/bin/sh
# Collects the world and the repository's WASI interfaces, under the only version that componentize-js accepts.
set -eu
mkdir -p dist/wit/deps
cp wit/world.wit dist/wit/
cp ../../../languages/javascript/released/wit/deps/adapter.wit dist/wit/deps/
for package in cli clocks filesystem http io random sockets; do
    sed 's/0\.2\.12/0.2.10/g' "../../../wit/deps/$package.wit" >"dist/wit/deps/$package.wit"
done
