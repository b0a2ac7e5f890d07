# shellcheck shell=bash disable=SC2154 # .ci/tools.sh sources this file, and explains it.

tool_componentize-js() {
    cp "$root/languages/javascript/build/package.json" "$root/languages/javascript/build/package-lock.json" .
    npm ci --no-audit --no-fund --loglevel=error
    expose node_modules/.bin/componentize-js
}
tool_biome() { npm_install @biomejs/biome@2.6.13 && expose node_modules/.bin/biome; }
tool_typescript() { npm_install typescript@7.1.2 && expose node_modules/.bin/tsc; }

# The packages that `check` needs for types and unit tests.
tool_javascript-libraries() {
    cp "$root/languages/javascript/package.json" "$root/languages/javascript/package-lock.json" .
    npm ci --no-audit --no-fund --loglevel=error
}

# The version that the Node.js runtime implements, and is compared with. It stays off PATH.
tool_node22() { conda_install nodejs=22.22; }

# The build's own cache outlasts this tool, so a change in a script compiles no Rust. Clippy needs that cache too.
tool_node-runtime() {
    local sources=$root/languages/javascript/node/runtime
    WASI_SDK_PATH=$(realpath "$tools/wasi-sdk") && export WASI_SDK_PATH
    node "$sources/make.mjs" runtime
    node "$root/languages/javascript/tests/clippy.mjs"
}
