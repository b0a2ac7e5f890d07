# shellcheck shell=bash
# .ci/tools.sh sources this file, and explains it.

# `.ci/install` leaves it out if PATH has a recent version.
tool_go() {
    conda_install go-nocgo=1.26
    # This build's defaults are no cgo, and conda's own C compiler.
    # shellcheck disable=SC2016 # The generated script expands them.
    printf '#!/usr/bin/env bash\n[[ -n $GOOS ]] || export CGO_ENABLED=${CGO_ENABLED:-1}\nCC=${CC:-cc} exec %q "$@"\n' \
        "$PWD/env/bin/go" >programs/go
    chmod +x programs/go
    expose env/bin/gofmt
}
