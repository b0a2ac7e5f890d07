"""How each program is built, for the cluster and for Linux."""

from typing import NamedTuple


class Build(NamedTuple):
    # Shell commands that run in a copy of the program's folder. They fill the folder `image` for `dhow push`, and the
    # folder `native`, which becomes /app of the native run. `$CACHE` outlasts the run.
    commands: str
    # The native command. An interpreter is in /run/runtime.
    native: tuple[str, ...] = ("/app/ops",)
    # A shell command that prints the path of the native interpreter.
    interpreter: str = ""
    # The container's arguments before the operations.
    arguments: tuple[str, ...] = ()
    # The folder below `image` that becomes the container's root.
    root: str = "."
    default_working_dir: str = "/"


BUILDS = {
    "rust": Build("""
        rustc --edition 2024 ops.rs -o native/ops
        rustc --edition 2024 ops.rs -o image/app.wasm --target wasm32-wasip2 -C strip=symbols"""),
    "c": Build("""
        cc ops.c -o native/ops
        "$WASI_SDK_PATH/bin/clang" --target=wasm32-wasip2 -Os ops.c -o image/app.wasm"""),
    "zig": Build("""
        export ZIG_LOCAL_CACHE_DIR="$CACHE/zig" ZIG_GLOBAL_CACHE_DIR="$CACHE/zig"
        zig build-exe ops.zig -O ReleaseSmall -fno-llvm -fsingle-threaded -femit-bin=native/ops
        zig build-exe ops.zig -O ReleaseSmall -target wasm32-wasi -femit-bin=image/app.wasm"""),
    "go": Build("""
        go build -o native/ops
        dhow build
        cp -R .dhow/image/. image"""),
    "python": Build(
        """
        dhow build
        cp .dhow/app.wasm image
        cp ops.py native""",
        native=("/app/ops.py",),
        interpreter="python3 -c 'import sys; print(sys._base_executable)'",
        default_working_dir="/app",
    ),
    "node": Build(
        """
        cp -RL "$TOOLS/node-runtime/runtime" image/runtime
        echo '{"version": 1, "runtime": "runtime", "name": "node", "args": [],
            "env": {"HOME": "/app"}}' >image/dhow-image.json
        mkdir image/app
        cp ops.mjs image/app
        cp ops.mjs native""",
        native=("/app/ops.mjs",),
        interpreter="node -p process.execPath",
        arguments=("/app/ops.mjs",),
        root="runtime",
        default_working_dir="/app",
    ),
}
