#!/bin/sh
# Cargo compiles the workspace's own crates through this. Unlike RUSTFLAGS, it neither replaces the project's flags nor
# rebuilds its dependencies.
set -eu

mentions() { grep -rqsE --include='*.rs' --include=Cargo.toml "$1" "$CARGO_MANIFEST_DIR/src" "$CARGO_MANIFEST_DIR/Cargo.toml"; }

case "${CARGO_MANIFEST_DIR:+package} $* " in
package*" --target wasm32-wasip2 "*)
    # The stack of a worker thread of tokio. The project's own flags come later, and so take precedence.
    compiler=$1
    shift
    set -- "$compiler" -Clink-arg=-zstack-size=2097152 "$@"
    # Many servers have no alternative to `#[cfg(unix)]` around SIGTERM. It can hold if signals are all that it guards.
    if mentions 'SignalKind' && ! mentions 'os::(\{|unix)|Unix[LSD]|(^|[^u])nix::|libc::|^\[target.*unix'; then
        set -- "$@" --cfg unix -A explicit_builtin_cfgs_in_flags
    fi
    ;;
esac
exec "$@"
