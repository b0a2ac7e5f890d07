#!/usr/bin/env bash
# Builds the test operators into target/operators. Usage: build.sh go rust python (or some of these). The languages'
# toolchains must be installed already.
set -euo pipefail
cd "$(dirname "$0")"
out=$(realpath -m ../../../target/operators)

for language in "$@"; do
    case $language in
        go) (cd go && go build -o "$out/bin/greeter-go" .) ;;
        rust) cargo install --quiet --debug --locked --path rust --root "$out" ;;
        python)
            [[ -d $out/venv ]] || python3 -m venv "$out/venv"
            "$out/venv/bin/python" -m pip install --quiet --disable-pip-version-check kopf==1.45.2 kubernetes==37.0.2
            ;;
        *)
            echo "unknown language \`$language\`: expected go, rust or python" >&2
            exit 2
            ;;
    esac
done
