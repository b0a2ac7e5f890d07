#!/bin/sh
# Stops the package's services before their binary is removed.
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    for unit in dhow-up dhow-server dhow-agent; do
        # A unit of install.sh has the same name, but another binary.
        if systemctl show -p ExecStart $unit | grep -q '[= ]/usr/bin/dhow '; then
            systemctl --no-reload disable --now $unit || true
        fi
    done
fi
