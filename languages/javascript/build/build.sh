# shellcheck shell=sh
# Installs the toolchain beside this file, and builds the project. The arguments are the entry and the commands.
set -eu
if ! cmp -s .dhow/package-lock.json .dhow/node_modules/.installed; then
    (cd ./.dhow && npm ci --prefix . --no-audit --no-fund --loglevel=error)
    cp .dhow/package-lock.json .dhow/node_modules/.installed
fi
.dhow/node_modules/.bin/esbuild .dhow/build/main.ts --bundle --platform=node --format=esm --packages=external \
    --outfile=.dhow/out/build.js --log-level=error
exec node .dhow/out/build.js "$@"
