#!/bin/sh
# Installs, upgrades or removes Dhow. Run it with --help, or see docs/reference/install.md.
#
# It verifies the release, writes each file beside its destination, and then renames them all. Any failure, including
# a service that does not start, restores the previous files.
#
# The outer braces make the shell read the whole script first, so a truncated download runs nothing.
{
set -euf

# `cargo xtask dist` fills in these two.
RELEASE_URL=''
RELEASE_KEY=''

# Download limits in blocks of 512 bytes: 1 MiB and 1 GiB.
SUMS_BLOCKS_MAX=2048
ARCHIVE_BLOCKS_MAX=2097152
# How long a service must keep running to count as started, and how long to wait for a device's first join.
START_SECONDS=3
JOIN_SECONDS=30

usage() {
    cat <<'EOF'
Usage: sh install.sh [OPTIONS] [-- FLAGS OF THE SERVICE]

Release:
  --from URL|DIR     The release's folder [default: $DHOW_BASE_URL, or where this script came from]
  --key FILE         The publisher's public key [default: the key of the last run, or the one in this script]
  --version VERSION  Require this version; needed for a downgrade
  --arch ARCH        x86_64 or aarch64 [default: this machine's]
  --full, --small    The full binary, or the agent without a compiler [default: small only with --agent]
  --slim             The small agent without SQLite and other services

Destination:
  --user, --system   Install for this user, or for the machine [default: --system only for root]
  --prefix DIR       Put the binary in DIR/bin [default: ~/.local or /usr/local]

Services:
  --up               Run a control node that also runs Pods and serves Ingresses
  --control          Run only a control node
  --agent            Run an agent
  --server URL       The control node that the agent joins
  --token-file FILE  The join token [default: $DHOW_TOKEN]
  --no-updates       Do not let the cluster update this agent; --updates reverts that
  --no-start         Enable the service, but start or restart nothing; $DESTDIR implies it

Removal:
  --uninstall        Remove the binary and the services, and keep data and settings
  --purge            With --uninstall: also delete the data, volumes, settings and key
EOF
}

main() {
    umask 022
    export LC_ALL=C
    parse_arguments "$@"
    check_arguments
    choose_paths
    work=$(mktemp -d) || die 'cannot create a temporary directory' 'set TMPDIR'
    lock='' restarted='' renaming=''
    trap clean_up EXIT
    trap 'exit 1' HUP INT TERM PIPE
    : >"$work/staged"
    if [ "$uninstall" ]; then
        remove_installation
        return
    fi
    choose_build
    check_services
    if [ "$services" ] && [ "$scope" = system ]; then check_system; fi
    verify_checksums
    unpack_archive
    take_lock
    stage_release
    for service in $services; do stage_service; done
    stage_record
    rename_staged
    for service in $services; do start_service; done
    finish
}

say() { printf '%s\n' "$@"; }
has() { command -v "$1" >/dev/null 2>&1; }

# die MESSAGE [HINT]
die() {
    say "error: $1" ${2:+"hint: $2"} >&2
    exit 1
}

# Arguments

parse_arguments() {
    from=${DHOW_BASE_URL:-} token=${DHOW_TOKEN:-} root=${DESTDIR:-} no_start=${DESTDIR:+yes}
    key='' wanted='' arch='' variant='' scope='' prefix='' role='' server='' token_file='' updates=''
    uninstall='' purge='' flags='' has_flags=''
    unset DHOW_TOKEN
    while [ $# -gt 0 ]; do
        option=$1
        shift
        case ${option%%=*} in
            --from | --key | --version | --arch | --prefix | --server | --token-file)
                case $option in *=*) set -- "${option#*=}" "$@" ;; esac
                option=${option%%=*}
                case ${1:-} in '' | --*) die "$option needs a value" ;; esac
                value=$1
                shift
                ;;
        esac
        case $option in
            --from) from=$value ;;
            --key) key=$value ;;
            --version) wanted=${value#v} ;;
            --arch) arch=$value ;;
            --prefix) prefix=$value ;;
            --server) server=$value ;;
            --token-file) token_file=$value ;;
            --full | --small | --slim) variant=$(only_one "$variant") ;;
            --user | --system) scope=$(only_one "$scope") ;;
            --up | --control | --agent) role=$(only_one "$role") ;;
            --updates | --no-updates) updates=$(only_one "$updates") ;;
            --no-start) no_start=yes ;;
            --uninstall) uninstall=yes ;;
            --purge) purge=yes ;;
            --token | --token=*) refuse_token ;;
            -h | --help) usage && exit ;;
            --) has_flags=yes && break ;;
            *) die "unknown option $option" 'see --help; flags of the service go after --' ;;
        esac
    done
    for flag do
        case ${flag%%=*} in
            --token) refuse_token ;;
            --server | --data-dir) die "${flag%%=*} cannot follow --, because this script sets it" ;;
        esac
        is_plain "$flag" || die "the flag '$flag' needs quoting" "add it to the service's settings file afterwards"
        flags="$flags $flag"
    done
}

# Prints the current option's name, unless the argument is another choice of its group.
only_one() {
    [ -z "$1" ] || [ "--$1" = "$option" ] || die "--$1 and $option exclude each other"
    say "${option#--}"
}

refuse_token() { die 'other users can see a token on a command line' 'use --token-file FILE or DHOW_TOKEN'; }

# Whether a word means the same to systemd and to a shell, inside double quotes.
is_plain() {
    case $1 in '' | *[[:space:]\"\'\`\$\\]*) return 1 ;; esac
}

check_arguments() {
    [ -z "$purge" ] || [ "$uninstall" ] || die '--purge needs --uninstall'
    [ -z "$uninstall" ] || [ -z "$role" ] || die "--uninstall removes all services, and takes no --$role"
    [ -z "$server$updates" ] || [ "$role" = agent ] || die '--server, --updates and --no-updates need --agent'
    [ -z "$token_file$has_flags" ] || [ "$role" ] || die '--token-file and flags after -- need --up, --control or --agent'
    case $server in
        '') ;;
        https://?*) is_plain "$server" || die "'$server' is not a URL" ;;
        *) die "--server must be https://HOST:PORT, not $server" ;;
    esac
    if [ "$token_file" ]; then
        token=$(tr -d '\r' <"$token_file") || die "cannot read $token_file"
        [ "$token" ] || die "$token_file is empty"
    fi
    [ -z "$token" ] || is_plain "$token" || die 'the token is not a single word' "use the output of 'dhow token create'"
    [ "$role" != control ] || role=server
}

# Paths are as the installed system sees them. File operations put $root before them.
choose_paths() {
    if [ "$(id -u)" = 0 ]; then
        scope=${scope:-system}
    elif [ "${scope:=user}" = system ] && [ -z "$root" ]; then
        die '--system needs root'
    fi
    if [ "$scope" = system ]; then
        default_prefix=/usr/local config=/etc/dhow settings_dir=/etc/default units=/etc/systemd/system
        server_data=/var/lib/dhow agent_data=/var/lib/dhow-agent boot_target=multi-user.target
        membership=/var/lib/dhow-membership/member
    else
        [ "${HOME:-}" ] || die 'HOME is not set'
        default_prefix=$HOME/.local config=${XDG_CONFIG_HOME:-$HOME/.config}/dhow
        settings_dir=$config units=${config%/*}/systemd/user boot_target=default.target
        server_data=${XDG_DATA_HOME:-$HOME/.local/share}/dhow
        agent_data=$server_data/agent membership=$config/member
    fi
    fallback_ports=$units/dhow-agent.service.d/00-fallback-ports.conf
    old_prefix=$(recorded prefix) old_version=$(recorded version)
    prefix=${prefix:-${old_prefix:-$default_prefix}}
    case $prefix in /) ;; /*) prefix=${prefix%/} ;; *) prefix=$PWD/${prefix%/} ;; esac
    [ "${old_prefix:-$prefix}" = "$prefix" ] ||
        die "Dhow is already installed in $old_prefix" 'omit --prefix, or run --uninstall first'
    binary=$prefix/bin/dhow services=''
    for service in up server agent; do
        if [ "$role" = $service ] || is_ours "$units/dhow-$service.service"; then services="$services $service"; fi
    done
}

# Prints a field of the last run's record.
recorded() {
    [ ! -f "$root$config/installed" ] || sed -n "s/^$1=//p" "$root$config/installed"
}

is_ours() { recorded file | grep -qxF "$1"; }

choose_build() {
    [ "$(uname -s)" = Linux ] || die "Dhow runs only on Linux, not on $(uname -s)" 'use a container or a virtual machine'
    arch=${arch:-$(recorded arch)}
    case ${arch:=$(uname -m)} in
        x86_64 | amd64) arch=x86_64 ;;
        aarch64 | arm64) arch=aarch64 ;;
        *) die "there is no build for the architecture $arch" 'releases are for x86_64 and aarch64, with a 64-bit kernel' ;;
    esac
    case $services in
        *up* | *server*) [ "${variant:=full}" = full ] || die 'a control node needs the full binary' "omit --$variant" ;;
        *) variant=${variant:-$(recorded variant)} ;;
    esac
    if [ "$role" = agent ]; then variant=${variant:-small}; else variant=${variant:-full}; fi
}

check_services() {
    [ "$role" ] || return 0
    case $prefix$config$server_data in
        *[!A-Za-z0-9/._@+-]*) die "a service's paths cannot contain spaces or special characters: $prefix, $config, $server_data" ;;
    esac
    case $services in
        *up*server*) die 'dhow-up and dhow-server would use the same data' 'run --uninstall first, which keeps the data' ;;
    esac
    unit=$units/dhow-$role.service
    if has_package && ! is_ours "$unit"; then
        die "a package already provides the service dhow-$role" "use that service, or run 'apt remove dhow', which keeps the data"
    fi
    [ ! -e "$root$unit" ] || is_ours "$unit" || die "$unit was not written by this script" 'move it away first'
    [ "$no_start" ] || has_systemd ||
        die "cannot reach systemd ($scope)" 'with --no-start, the script prints the command for another init system'
}

has_package() { [ "$scope" = system ] && [ -e "$root/usr/lib/systemd/system/dhow-server.service" ]; }

check_system() {
    # The settings were conffiles until 0.4, and that package's purge deletes all data without a check.
    record=$root/var/lib/dpkg/info/dhow
    if ! has_package && grep -qs '^/etc/default/dhow-' "$record.list"; then
        problem="purging the removed package dhow would delete the services' settings or data"
        remedy="make dpkg forget it, which keeps both: rm $record.list $record.postrm && dpkg --purge dhow"
        [ -z "$role" ] || is_ours "$units/dhow-$role.service" || die "$problem" "$remedy"
        say "warning: $problem" "hint: $remedy" >&2
    fi
    for service in $services; do
        select_service
        name=${data##*/}
        if [ -z "$root" ] && [ -d "/var/lib/private/$name" ] && grep -qsE " /var/lib/private(/$name(/[^ ]*)?)? " /proc/self/mounts; then
            die "/var/lib/private/$name cannot move to $data, because a file system is mounted there" \
                "stop the service, replace the link $data with that directory and its mounts, and try again"
        fi
    done
}

# Download and verification

choose_source() {
    if [ -z "$from" ] && [ "${0##*/}" = install.sh ] && [ -f "$(dirname "$0")/SHA256SUMS" ]; then
        from=$(dirname "$0")
    fi
    from=${from:-$RELEASE_URL}
    from=${from#file://}
    case $from in
        '') die "the release's address is unknown" 'pass --from URL or --from DIR, or set DHOW_BASE_URL' ;;
        http://* | https://*) has curl || has wget || die 'downloads need curl or wget' ;;
        *) [ -d "$from" ] || die "$from is neither a directory nor an HTTP address" ;;
    esac
    from=${from%/}
}

choose_key() {
    if [ -z "$key" ] && [ -f "$root$config/release.pem" ]; then key=$root$config/release.pem; fi
    if [ "$key" ]; then
        cat <"$key" >"$work/given.pem" || die "cannot read the key $key"
    else
        [ "$RELEASE_KEY" ] || die 'this script has no key to verify a release with' "pass the publisher's key with --key FILE"
        say "$RELEASE_KEY" >"$work/given.pem"
    fi
    openssl ec -pubin -in "$work/given.pem" -passin pass: -pubout -out "$work/key.pem" 2>/dev/null ||
        die "${key:-this script} holds no ECDSA public key in PEM format"
    # `dhow fleet status --nodes` shows the digest of this form.
    openssl pkey -pubin -in "$work/key.pem" -outform DER -out "$work/key.der"
    fingerprint=$(sha256 "$work/key.der")
}

sha256() { openssl dgst -sha256 <"$1" | sed 's/.* //'; }

# fetch FILE BLOCKS. Local files are copied too, so that they cannot change after the check.
fetch() (
    # This fails only if a lower limit is in force.
    ulimit -f "$2" 2>/dev/null || true
    if [ -d "$from" ]; then
        [ -e "$from/$1" ] && cat <"$from/$1" >"$work/$1"
    elif has curl; then
        curl -fsSL --retry 2 --connect-timeout 30 --speed-limit 1 --speed-time 60 -o "$work/$1" "$from/$1"
    else
        # No -T: the timeout option crashes some builds of BusyBox.
        wget -q -O "$work/$1" "$from/$1"
    fi
)

verify_checksums() {
    for tool in openssl tar xzcat; do
        has $tool || die "$tool is not installed" 'install the packages openssl, tar and xz (or xz-utils)'
    done
    choose_source
    choose_key
    fetch SHA256SUMS $SUMS_BLOCKS_MAX || die "cannot get $from/SHA256SUMS" "--from must name a release's folder"
    fetch SHA256SUMS.sig $SUMS_BLOCKS_MAX || die "cannot get $from/SHA256SUMS.sig" 'an unsigned release cannot be installed'
    openssl dgst -sha256 -verify "$work/key.pem" -signature "$work/SHA256SUMS.sig" "$work/SHA256SUMS" >/dev/null 2>&1 ||
        die "the signature of $from/SHA256SUMS does not match the key in ${key:-this script}" \
            'the release was changed or has another publisher; if you trust a new key, pass it with --key FILE'
    say "Verified the signature with the key in ${key:-this script} (SHA-256 $fingerprint)."
    [ "$key" ] || say "That key is only as trustworthy as this script's source. Later runs require the same key."
}

unpack_archive() {
    case $variant in
        small) stem=dhow-agent system=linux ;;
        slim) stem=dhow-agent system=linux-slim ;;
        *) stem=dhow system=linux ;;
    esac
    found=$(sed -n "s/^\([0-9a-f]\{64\}\) [ *]$stem-\([0-9][0-9A-Za-z.+-]*\)-$arch-$system\.tar\.xz\$/\1 \2/p" "$work/SHA256SUMS")
    [ "$found" ] || die "the release has no $variant binary for $arch" \
        "it has: $(sed -n 's/.* \(.*\.tar\.xz\)$/\1/p' "$work/SHA256SUMS" | tr '\n' ' ')"
    version=${found#* }
    is_plain "$version" || die "$from/SHA256SUMS lists several versions"
    [ "${wanted:-$version}" = "$version" ] || die "$from has version $version, not $wanted"
    # Old releases have valid signatures too.
    oldest=$(say "${version%%[-+]*}" "${old_version%%[-+]*}" | sort -t . -k 1,1n -k 2,2n -k 3,3n | sed 1q)
    [ "$wanted" ] || [ "$oldest" = "${old_version%%[-+]*}" ] ||
        die "version $version is older than the installed $old_version" "to downgrade, pass --version $version"
    archive=$stem-$version-$arch-$system.tar.xz
    fetch "$archive" $ARCHIVE_BLOCKS_MAX || die "cannot get $from/$archive" 'try again, or use another mirror'
    [ "$(sha256 "$work/$archive")" = "${found%% *}" ] ||
        die "$archive does not match its signed checksum" 'the file is truncated or was changed; try again, or use another mirror'
    xzcat "$work/$archive" | tar -xof - -C "$work" || die "cannot unpack $archive in $work" 'free some space, or set TMPDIR'
    unpacked=$work/${archive%.tar.xz}
}

# Files

take_lock() {
    mkdir -p "$root$config" || die "cannot create $root$config"
    owner=$(readlink "$root$config/lock") || true
    if [ "$owner" ] && { [ "$owner" = $$ ] || ! kill -0 "$owner" 2>/dev/null; }; then rm -f "$root$config/lock"; fi
    ln -s $$ "$root$config/lock" || die "cannot lock $root$config" "wait for the other installation, or remove $root$config/lock"
    lock=$root$config/lock
}

# stage SOURCE DESTINATION MODE: writes DESTINATION.dhow-new, unless the destination is up to date.
stage() {
    [ ! -d "$root$2" ] || die "$root$2 is a directory"
    if cmp -s "$1" "$root$2" && { [ "$3" != 755 ] || [ -x "$root$2" ]; }; then return; fi
    say "$root$2" >>"$work/staged"
    {
        mkdir -p "$root${2%/*}" && rm -f "$root$2.dhow-new" "$root$2.dhow-old" &&
            (umask 077 && cat "$1" >"$root$2.dhow-new") && chmod "$3" "$root$2.dhow-new"
    } || die "cannot write $root$2" 'check the permissions and the free space'
}

# Like stage, for a file that --uninstall removes.
stage_owned() {
    stage "$@"
    say "file=$2" >>"$work/files"
}

is_staged() { grep -qxF "$root$1" "$work/staged"; }

stage_release() {
    stage_owned "$unpacked/dhow" "$binary" 755
    run_new_binary --version || die "the new binary does not run in $root$prefix/bin" 'is that file system mounted noexec?'
    stage "$work/key.pem" "$config/release.pem" 644
    for file in $(cd "$unpacked" && find . -type f | sort); do
        case $file in
            ./man/*) place=man/man1/${file##*/} ;;
            ./samples/*) place=dhow-samples/${file#./samples/} ;;
            ./node-runtime/*) place=dhow-${file#./} ;;
            ./completions/dhow.bash) place=bash-completion/completions/dhow ;;
            ./completions/dhow.zsh) place=zsh/site-functions/_dhow ;;
            ./completions/dhow.fish) place=fish/vendor_completions.d/dhow.fish ;;
            *) continue ;;
        esac
        stage_owned "$unpacked/$file" "$prefix/share/$place" 644
    done
}

# Does nothing for another architecture, which a disk image or an emulator may need.
run_new_binary() {
    [ "$arch" = "$(uname -m)" ] || return 0
    if is_staged "$binary"; then "$root$binary.dhow-new" "$@"; else "$root$binary" "$@"; fi >/dev/null
}

stage_record() {
    if [ "$arch" != "$(uname -m)" ] && [ -z "$root" ]; then
        [ ! -e "$binary" ] || [ "$(recorded arch)" = "$arch" ] || die "a binary for $arch cannot replace $binary" 'omit --arch'
        say "This machine is $(uname -m), so the binary for $arch needs an emulator."
    fi
    recorded file >"$work/old-files"
    say format=1 "version=$version" "variant=$variant" "arch=$arch" "prefix=$prefix" | cat - "$work/files" >"$work/record"
    stage "$work/record" "$config/installed" 644
}

rename_staged() {
    while IFS= read -r file; do
        set -- "$@" "$file.dhow-new"
        [ ! -e "$file" ] || ln "$file" "$file.dhow-old" 2>/dev/null || cp -p "$file" "$file.dhow-old"
    done <"$work/staged"
    # After a power cut, each path has its old content or its new one.
    [ $# = 0 ] || sync "$@"
    renaming=yes
    # The record is staged last and renamed first, so that a run after a power cut recognizes its own files.
    sed '1!G;h;$!d' "$work/staged" >"$work/reversed"
    while IFS= read -r file; do mv -f "$file.dhow-new" "$file"; done <"$work/reversed"
}

# Runs at every exit, and undoes an installation that did not reach `finish`.
clean_up() {
    set +e
    trap '' HUP INT TERM PIPE
    if [ "$renaming" ]; then
        for service in $restarted; do manager stop "dhow-$service"; done
    fi
    while IFS= read -r file; do
        if [ "$renaming" ] && [ ! -e "$file.dhow-new" ]; then
            if [ -e "$file.dhow-old" ]; then mv -f "$file.dhow-old" "$file" || continue; else rm -f "$file"; fi
        fi
        rm -f "$file.dhow-new" "$file.dhow-old"
    done <"$work/staged"
    if [ "$renaming" ]; then
        for service in $restarted; do
            manager daemon-reload
            manager reset-failed "dhow-$service" 2>/dev/null
            [ ! -e "$work/$service-was-running" ] || manager restart "dhow-$service"
        done
        say 'The previous state was restored.' >&2
    fi
    rm -rf "$work" ${lock:+"$lock"}
}

finish() {
    if [ "$role" ]; then
        # What `systemctl enable` does, but it also works in a disk image.
        mkdir -p "$root$units/$boot_target.wants"
        ln -sf "$units/dhow-$role.service" "$root$units/$boot_target.wants/"
    fi
    renaming=''
    while IFS= read -r file; do
        grep -qxF "file=$file" "$work/files" || rm -f "$root$file"
    done <"$work/old-files"
    if [ "$scope" = system ] && has_systemd; then
        for service in $services; do move_stopped_data; done
    fi
    if [ -s "$work/staged" ]; then
        say "Installed Dhow $version ($variant, $arch) as $root$binary."
    else
        say "Dhow $version is already installed as $root$binary. No file changed."
    fi
    if [ "$role" ] && [ "$scope" = user ] && [ -z "$no_start" ] && ! loginctl --no-ask-password enable-linger 2>/dev/null; then
        say "The service stops when you log out, until you run: sudo loginctl enable-linger $(id -un)"
    fi
    [ "${role:-agent}" = agent ] || say "To use the cluster as this user: export KUBECONFIG=$server_data/dhow.kubeconfig"
    if [ "$variant" = full ] && [ -z "$root" ]; then
        [ "$(command -v dhow)" = "$binary" ] || say "Put it on your path: export PATH=\"$prefix/bin:\$PATH\""
        [ "$services" ] ||
            say "Try it: dhow up -d && dhow run sample --image \"$prefix/share/dhow-samples/hello-http/hello-http.wasm\""
    fi
}

remove_installation() {
    [ "$old_prefix$purge" ] || die "this script has installed nothing here: $root$config/installed is missing" \
        'run it as the user who installed Dhow, or use your package manager'
    # The key outlasts --uninstall. Without it, the data belongs to a package or to a build from source.
    [ "$old_prefix" ] || [ -f "$root$config/release.pem" ] || die 'this script has installed nothing here, so it deletes no data'
    if [ "$purge" ] && has_package; then die 'the data also belongs to a package' 'omit --purge, or purge the package first'; fi
    # A service that runs holds its own locks, so those are checked once it has stopped.
    running=''
    for service in $services; do
        if has_systemd && [ "$(manager show -p MainPID "dhow-$service")" != MainPID=0 ]; then running="$running $service"; fi
    done
    for service in server agent; do
        case $service:$running in *:*$service* | server:*up*) ;; *) check_unused ;; esac
    done
    take_lock
    for service in $services; do
        if has_systemd && [ -e "$units/dhow-$service.service" ]; then
            manager stop "dhow-$service" || die "cannot stop dhow-$service"
        else
            say "If dhow-$service is running, stop it yourself."
        fi
        rm -f "$root$units/$boot_target.wants/dhow-$service.service"
    done
    for service in $running; do check_unused; done
    recorded file | while IFS= read -r file; do rm -f "$root$file"; done
    rmdir "$root$prefix/share/dhow-samples/hello-http" "$root$prefix/share/dhow-samples" 2>/dev/null || true
    (cd "$root$prefix/share" && rmdir -p dhow-node-runtime/usr/lib/node) 2>/dev/null || true
    rm -f "$root$config/installed"
    if [ "$services" ] && has_systemd; then manager daemon-reload; fi
    if [ -z "$purge" ]; then
        say "Removed Dhow. Its settings and any data in $server_data and $agent_data remain; --uninstall --purge deletes them."
        return
    fi
    if [ "$scope" = system ]; then
        rm -rf "$root/var/lib/private/dhow" "$root/var/lib/private/dhow-agent" "$root${membership%/*}" "$root$fallback_ports"
    fi
    rm -rf "$root$agent_data" "$root$server_data"
    for service in up server agent; do rm -f "$root$settings_dir/dhow-$service"; done
    rm -f "$root$config/release.pem" "$root$membership"
    say "Removed Dhow, its settings, $server_data and $agent_data."
}

# If a process uses the data of $service, refuses --purge or warns.
check_unused() {
    select_service
    if [ "$service" != agent ]; then names=server/store/lock; else names='lock updates/lock'; fi
    for name in $names; do
        check_unlocked "$root$data/$name"
        [ "$scope" = user ] || [ -L "$root$data" ] || check_unlocked "$root/var/lib/private/${data##*/}/$name"
    done
}

check_unlocked() {
    [ -f "$1" ] || return 0
    if ! has flock; then
        [ -z "$purge" ] || die 'without flock, this script cannot check that the data is unused' 'install the package util-linux'
    elif ! (flock -n 9) 9<"$1"; then
        problem="Dhow is still running: process $(cat "$1") has locked $1"
        [ -z "$purge" ] || die "$problem" "stop it first, for example with 'dhow down'"
        say "warning: $problem" >&2
    fi
}

# Services. These functions work on $service, which is `up`, `server` or `agent`.

manager() { systemctl "--$scope" "$@"; }
has_systemd() { [ -z "$root" ] && manager show-environment >/dev/null 2>&1; }
has_joined() { [ -f "$root$agent_data/identity/node.crt" ]; }
has_config_file() { [ -f "$root$data/config.yaml" ]; }

select_service() {
    settings=$settings_dir/dhow-$service unit=$units/dhow-$service.service
    if [ "$service" = agent ]; then data=$agent_data; else data=$server_data; fi
}

stage_service() {
    select_service
    system_only='Wants|After|ExecStartPre|ExecPaths|(Dynamic)?User|AmbientCapabilities|StateDirectory.*|LimitNOFILE'
    system_only="/^($system_only|Protect.*|PrivateTmp|NoNewPrivileges|RestrictSUIDSGID|RemoveIPC)=/d"
    [ "$scope" = user ] || system_only=''
    say "# Written by install.sh, which replaces it. Use 'systemctl edit', or change $data/config.yaml or $settings." >"$work/unit"
    sed -E -e "/^#/d;$system_only" \
        -e "s|^EnvironmentFile=.*|EnvironmentFile=$settings|" \
        -e "s|^(Environment=DHOW_MEMBERSHIP_FILE)=.*|\\1=$membership|" \
        -e "s|^ExecStart=[^ ]* $service --data-dir [^ ]*|ExecStart=$binary $service --data-dir $data|" \
        -e "s|^WantedBy=.*|WantedBy=$boot_target|" "$unpacked/systemd/dhow-$service.service" >>"$work/unit"
    stage_owned "$work/unit" "$unit" 644
    user=$(sed -n 's/^User=//p' "$work/unit")
    [ -z "$user" ] || stage_user
    [ "$service" = "$role" ] || return 0
    if [ -f "$root$settings" ]; then
        cat "$root$settings" >"$work/settings"
        [ -z "$server$updates$has_flags" ] || merge_options
    else
        cat "$unpacked/systemd/dhow-$service.default" >"$work/settings"
        [ "$service" != agent ] || updates=${updates:-updates}
        merge_options
    fi
    [ -z "$token" ] || set_variable DHOW_TOKEN "$token"
    if [ "$service" = agent ] && has_joined; then
        say "This device keeps its identity in $data. To join another cluster, run --uninstall --purge first."
    elif [ "$service" = agent ] && ! has_config_file && ! grep -q '^DHOW_TOKEN=.' "$work/settings"; then
        die 'a new agent needs a token' "create one with 'dhow token create --agent', and pass --token-file FILE or DHOW_TOKEN"
    fi
    stage "$work/settings" "$settings" 600
}

# Creates $user before any unit names it. At the service's start, systemd gives it the data.
stage_user() {
    say "u $user - \"Dhow $service\" $data" >"$work/user"
    stage_owned "$work/user" "/etc/sysusers.d/dhow-$service.conf" 644
    if ! { has systemd-sysusers && systemd-sysusers ${root:+"--root=$root"} - <"$work/user"; }; then
        [ "$no_start" ] || ! has_systemd || id "$user" >/dev/null 2>&1 ||
            die "cannot create the user $user" "create it with: useradd --system --user-group $user"
        # After a change in /usr, systemd creates the missing users at the next boot.
        touch -c "$root/usr" 2>/dev/null || true
    fi
    # A dynamic user could not open ports below 1024, so that agent's clients know the fallback ports.
    [ "$service" = agent ] && [ ! -e "$root$fallback_ports" ] || return 0
    if [ -d "$root/var/lib/private/dhow-agent" ] || grep -qs ^DynamicUser=yes "$root$unit"; then
        say '# Keeps Ingresses on the ports 8080 and 8443. Delete this file to use 80 and 443.' \
            '[Service]' 'AmbientCapabilities=' >"$work/ports"
        stage "$work/ports" "$fallback_ports" 644
    fi
}

# Changes only those parts of DHOW_OPTIONS that this run names: the server, the update key, or the other flags.
merge_options() {
    options=$(sed -n 's/^DHOW_OPTIONS="\([^"\\]*\)"$/ \1/p' "$work/settings" | sed -n '$p')
    case $options in
        '' | *\'*) die "cannot change DHOW_OPTIONS in $root$settings, because it is not one plain quoted line" 'edit the file instead' ;;
    esac
    # shellcheck disable=SC2086 # The options are words.
    set -- $options
    while [ $# -gt 0 ]; do
        case "$1 ${2:-}" in
            '--server '?*) server=${server:-$2} && shift ;;
            --server=*) server=${server:-${1#*=}} ;;
            "--update-key $config/release.pem") updates=${updates:-updates} && shift ;;
            *) [ "$has_flags" ] || flags="$flags $1" ;;
        esac
        shift
    done
    [ "$service" != agent ] || [ "$server" ] || has_config_file || die '--agent needs --server https://HOST:PORT'
    [ "$updates" != updates ] || flags=" --update-key $config/release.pem$flags"
    options=${server:+ --server $server}$flags
    # shellcheck disable=SC2086 # The options are words.
    run_new_binary "$service" $options --help || die "'dhow $service' does not accept these flags:$options"
    set_variable DHOW_OPTIONS "${options# }"
}

# Uses only built-in commands for the value, so that a token is never the argument of a process.
set_variable() {
    is_set=''
    {
        while IFS= read -r line || [ "$line" ]; do
            case $line in "$1="*) line="$1=\"$2\"" is_set=yes ;; esac
            say "$line"
        done
        [ "$is_set" ] || say "$1=\"$2\""
    } <"$work/settings" >"$work/settings.next"
    mv "$work/settings.next" "$work/settings"
}

start_service() {
    select_service
    if [ "$no_start" ] || ! has_systemd; then
        say "dhow-$service was not started or restarted. Without systemd, run it with:" \
            "  set -af; . $settings; exec $(sed -n 's/^ExecStart=//p' "$root$unit")"
        return
    fi
    manager daemon-reload
    case $(manager is-active "dhow-$service") in
        active)
            # A restart also restarts an agent's containers.
            is_staged "$binary" || is_staged "$unit" || is_staged "$settings" || is_staged "$config/release.pem" || return 0
            : >"$work/$service-was-running"
            ;;
        activating) : >"$work/$service-was-running" ;;
        *) [ "$service" = "$role" ] || return 0 ;;
    esac
    restarted="$restarted $service"
    if ! { manager restart "dhow-$service" && stays_running; }; then
        journalctl "--$scope" --no-pager -q -o cat -n 10 -u "dhow-$service" >&2 || true
        die "dhow-$service does not keep running" "see: journalctl --$scope -u dhow-$service"
    fi
    say "dhow-$service is running. Its settings are in $settings and $data/config.yaml."
    [ "$service" != agent ] || has_joined ||
        say "warning: the agent has not joined yet and keeps trying; see: journalctl --$scope -u dhow-agent" >&2
}

# A unit moves the data of 0.4 only at its start. Until then, deleting the directory would delete a link.
move_stopped_data() {
    select_service
    [ -L "$data" ] && [ -d "/var/lib/private/${data##*/}" ] && grep -q '^User=' "$unit" || return 0
    [ "$(manager show -p MainPID "dhow-$service")" = MainPID=0 ] || return 0
    rm "$data" && mv -T "/var/lib/private/${data##*/}" "$data"
}

stays_running() {
    process=$(manager show -p MainPID "dhow-$service") seconds=0
    [ "$process" != MainPID=0 ] || return 1
    while [ $seconds -lt $START_SECONDS ] || { [ "$service" = agent ] && [ $seconds -lt $JOIN_SECONDS ] && ! has_joined; }; do
        sleep 1
        seconds=$((seconds + 1))
        [ "$(manager show -p MainPID "dhow-$service")" = "$process" ] || return 1
    done
}

main "$@"
}
