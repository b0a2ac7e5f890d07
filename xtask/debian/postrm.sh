#!/bin/sh
# Deletes the data and the settings when the package is purged, unless something else uses them.
set -e

# Prints why the data is not the package's alone, or fails.
other_user() {
    for file in /etc/systemd/system/dhow-up.service /etc/systemd/system/dhow-server.service \
        /etc/systemd/system/dhow-agent.service /etc/dhow/release.pem; do
        [ ! -f $file ] || { echo "another installation has $file" && return; }
    done
    for file in dhow/server/store/lock dhow-agent/lock dhow-agent/updates/lock; do
        for lock in /var/lib/$file /var/lib/private/$file; do
            [ ! -f "$lock" ] || flock -n "$lock" true || { echo "a process has locked $lock" && return; }
        done
    done
    return 1
}

reason=$(other_user) || true
for settings in /etc/default/dhow-up /etc/default/dhow-server /etc/default/dhow-agent; do
    # These are conffiles after an upgrade from 0.4, which dpkg deletes between `remove` and `purge`.
    if [ "$1" = remove ] && [ "$reason" ] && [ -f $settings ]; then
        cp -p $settings $settings.dhow-kept
    elif [ "$1" = purge ]; then
        [ ! -f $settings.dhow-kept ] || [ -e $settings ] || mv $settings.dhow-kept $settings
        rm -f $settings.dhow-kept
        [ "$reason" ] || rm -f $settings
    fi
done

if [ "$1" = purge ] && [ "$reason" ]; then
    echo "Keeping Dhow's settings, /var/lib/dhow and /var/lib/dhow-agent, because $reason."
elif [ "$1" = purge ]; then
    for dir in dhow dhow-agent private/dhow private/dhow-agent dhow-membership; do
        # A mount point stays, but must be empty.
        rm -rf "/var/lib/${dir:?}" || [ -z "$(ls -A "/var/lib/$dir")" ]
    done
    rm -f /etc/systemd/system/dhow-agent.service.d/00-fallback-ports.conf
fi
[ ! -d /run/systemd/system ] || systemctl daemon-reload
