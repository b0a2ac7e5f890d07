# shellcheck shell=bash
# The tools of the tests and of CI, with pinned versions. Each language adds its own in languages/*/tools.sh.
#
# The function tool_NAME installs NAME into the current directory, which is empty. `.ci/install` calls it again when its
# text changes, or something that the text mentions: a file or folder "$root/PATH", another tool "$tools/NAME", Python
# or rustc. It does not look into the helpers below, so a version belongs in the function itself.

root=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
# shellcheck source=../tests/guests/toolchain.sh
source "$root/tests/guests/toolchain.sh"
for file in "$root"/languages/*/tools.sh; do
    # shellcheck source=/dev/null
    source "$file"
done

# expose PROGRAM [NAME]: makes a program appear in the tools' `bin`, like everything in the folder `programs`.
expose() {
    [[ -x $1 ]] || { echo "the installation has no program $1" >&2 && return 1; }
    ln -s "$PWD/$1" "programs/${2:-${1##*/}}"
}

# These install packages into `venv`, `node_modules` and `env`.
pip_install() { python3 -m venv venv && venv/bin/python -m pip install --quiet --disable-pip-version-check "$@"; }
npm_install() { npm install --no-audit --no-fund --no-save --loglevel=error --prefix . "$@"; }
conda_install() { micromamba create --quiet --yes --prefix "$PWD/env" --override-channels --channel conda-forge "$@"; }

# Prints the system's Debian mirror, or else the default one.
debian_mirror() {
    # shellcheck disable=SC2016 # apt expands the field.
    grep -m1 '/debian/$' < <(apt-get indextargets --no-release-info --format '$(REPO_URI)' 2>/dev/null) ||
        echo http://deb.debian.org/debian/
}

# unpack_debian SUITE PACKAGE...: unpacks packages into `debian`. It has package lists of its own, so it installs nothing
# on the system and needs no root.
unpack_debian() (
    mkdir -p apt/lists/partial
    cd apt || exit
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(debian_mirror) $1 main" >sources.list
    apt=(apt-get -qq -o "Dir::Etc::sourcelist=$PWD/sources.list" -o Dir::Etc::sourceparts=/dev/null
        -o "Dir::State::lists=$PWD/lists" -o "Dir::Cache=$PWD/cache" -o Acquire::Languages=none
        -o "APT::Sandbox::User=$(id -un)")
    "${apt[@]}" update
    "${apt[@]}" download "${@:2}"
    for package in *.deb; do
        dpkg-deb --extract "$package" ../debian
    done
    rm -r ../apt
)

tool_nextest() { conda_install cargo-nextest=0.9.132 && expose env/bin/cargo-nextest; }
tool_cargo-deny() { conda_install cargo-deny=0.19 && expose env/bin/cargo-deny; }
tool_shellcheck() { conda_install shellcheck=0.11 && expose env/bin/shellcheck; }
tool_actionlint() { conda_install actionlint=1.7.12 && expose env/bin/actionlint; }

tool_helm3() { conda_install kubernetes-helm=3.19 && expose env/bin/helm helm3; }
tool_helm4() { conda_install kubernetes-helm=4.2 && expose env/bin/helm helm4; }
tool_prometheus() { conda_install prometheus=2.34 && expose env/bin/prometheus; }
# conda-forge's Prometheus has no promtool.
tool_promtool() { unpack_debian trixie promtool; expose debian/usr/bin/promtool; }
# An S3-compatible store for backups.
tool_seaweedfs() { conda_install seaweedfs=4.18 && expose env/bin/weed; }

# The test CA of Let's Encrypt, and its DNS server.
tool_pebble() {
    GOBIN=$PWD/programs go install "${go_flags[@]}" github.com/letsencrypt/pebble/v2/cmd/pebble{,-challtestsrv}@v2.10.3
}

# The OTLP receiver of the OpenTelemetry Collector.
tool_otlp() { go -C "$root/tests/clients/otlp" build "${go_flags[@]}" -o "$PWD/programs/otlp-receiver" .; }

# Built from source, which shares most of its compilation with the Go client. The module v0.N.P is kubectl 1.N.P.
tool_kubectl() {
    local go=(go -C "$root/tests/clients/go") git="-X k8s.io/component-base/version.git" module minor patch
    module=$("${go[@]}" list -m -f '{{.Version}}' k8s.io/kubectl)
    IFS=. read -r _ minor patch <<<"$module"
    "${go[@]}" build "${go_flags[@]}" -o "$PWD/programs/kubectl" \
        -ldflags "-s -w ${git}Major=1 ${git}Minor=$minor ${git}Version=v1.$minor.$patch" ./kubectl
}

# Fills Go's build cache, so that the test does not have to compile client-go.
tool_client-go() { go -C "$root/tests/clients/go" build "${go_flags[@]}" -o /dev/null .; }
tool_client-python() { pip_install kubernetes==37.0.3; }
tool_client-js() { npm_install @kubernetes/client-node@2.0.3; }
tool_client-java() {
    mvn --batch-mode --quiet --file "$root/tests/clients/java/pom.xml" "-DoutputDirectory=$PWD" \
        org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
}

tool_operator-go() { go -C "$root/tests/clients/operators/go" build "${go_flags[@]}" -o "$PWD/bin/greeter-go" .; }
tool_operator-python() { pip_install kopf==1.45.2 kubernetes==37.0.3; }
tool_operator-rust() {
    cargo install --quiet --debug --locked --path "$root/tests/clients/operators/rust" --root . --target-dir target
    rm -r target
}
