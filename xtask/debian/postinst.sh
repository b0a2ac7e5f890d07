#!/bin/sh
# Creates the settings, and restarts the package's running services with the new binary.
set -e
[ "$1" = configure ] || exit 0

# They are not conffiles, because install.sh may have written them, and may still use them.
for unit in dhow-up dhow-server dhow-agent; do
    [ -e /etc/default/$unit ] || install -D -m 600 /usr/share/dhow/$unit.default /etc/default/$unit
done

if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    for unit in ${2:+dhow-up dhow-server dhow-agent}; do
        # A unit of install.sh has the same name, but another binary.
        if systemctl show -p ExecStart "$unit" | grep -q '[= ]/usr/bin/dhow '; then
            systemctl try-restart "$unit"
            # A unit moves the data of 0.4 only at its start. Until then, deleting the directory would delete a link.
            name=${unit%-server}
            if [ -L "/var/lib/$name" ] && [ -d "/var/lib/private/$name" ] && [ "$(systemctl show -p MainPID "$unit")" = MainPID=0 ]; then
                rm "/var/lib/$name" && mv -T "/var/lib/private/$name" "/var/lib/$name"
            fi
        fi
    done
fi
