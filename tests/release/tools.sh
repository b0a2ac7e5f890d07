#!/usr/bin/env bash
# Installs the programs that run.sh needs into a folder. It changes nothing on the system.
# Usage: tools.sh FOLDER. Needs micromamba, Go and Debian's apt.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=../guests/toolchain.sh
source "$here/../guests/toolchain.sh"
mkdir -p "$1/bin"
cd "$1"

if [[ ! -x conda/bin/helm ]]; then
    rm -rf conda
    micromamba create --quiet --yes --prefix "$PWD/conda" --channel conda-forge \
        kubernetes-{server,node,client}=1.34 kubernetes-helm=3.19 etcd coredns
fi
if [[ ! -d debian ]]; then
    apt-get -qq -o "APT::Sandbox::User=$(id -un)" download containerd runc containernetworking-plugins busybox-static
    for package in *.deb; do
        dpkg-deb --extract "$package" unpacked
        rm "$package"
    done
    mv unpacked debian
fi
find conda/bin debian -path '*bin/*' -type f -exec ln -sfr {} bin \;
go -C "$here/flux" build "${go_flags[@]}" -ldflags '-s -w' -o "$PWD/bin/flux" .
