#!/usr/bin/env bash
# Runs the Go, Python, JavaScript or Java client (`run.sh go`) with the kubeconfig in KUBECONFIG. Exits with 77 if its
# toolchain or library is missing.
set -euo pipefail
cd "$(dirname "$0")"
source ../guests/toolchain.sh
case $1 in
    go)
        go=$(tool go) || missing "\`go\` is not installed"
        [[ -e $tools/client-go ]] || missing "client-go is not installed"
        cd go
        "$go" run "${go_flags[@]}" .
        ;;
    python)
        python=$tools/client-python/venv/bin/python
        "$python" -c "import kubernetes" 2>/dev/null || missing "Python's package \`kubernetes\` is not installed"
        "$python" -B python/main.py
        ;;
    js)
        node=$(tool node) || missing "\`node\` is not installed"
        packages=$tools/client-js/node_modules
        [[ -d $packages/@kubernetes/client-node ]] || missing "the package \`@kubernetes/client-node\` is not installed"
        # Node looks for packages beside the program and above it.
        dir=$(mktemp -d)
        trap 'rm -r "$dir"' EXIT
        ln -s "$(realpath "$packages")" "$dir/node_modules"
        cp js/main.mjs "$dir"
        "$node" "$dir/main.mjs"
        ;;
    java)
        javac=$(tool javac) || missing "\`javac\` is not installed"
        compgen -G "$tools/client-java/kubernetes-client-*.jar" >/dev/null || missing "fabric8 is not installed"
        dir=$(mktemp -d)
        trap 'rm -r "$dir"' EXIT
        mkdir "$dir/upload"
        # The compiler is the linter. fabric8's classes refer to annotations that it does not ship, hence `-classfile`.
        "$javac" --release 25 -J-XX:TieredStopAtLevel=1 -Xlint:all,-classfile,-path -Werror -cp "$tools/client-java/*" -d "$dir" java/Main.java
        java -XX:TieredStopAtLevel=1 -cp "$dir:$tools/client-java/*" Main "$dir/upload"
        ;;
esac
