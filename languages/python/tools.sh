# shellcheck shell=bash disable=SC2154 # .ci/tools.sh sources this file, and explains it.

tool_componentize-py() {
    pip_install componentize-py --constraint "$root/languages/python/build/tools.txt"
    expose venv/bin/componentize-py
}
tool_mypy() { pip_install mypy==2.5.0 && expose venv/bin/mypy; }
tool_ruff() { pip_install ruff==0.17.9 && expose venv/bin/ruff; }

# The adapter's types refer to these packages, and its unit tests compare it with the libpq in them.
tool_psycopg() { pip_install 'psycopg[binary]' scramp --constraint "$root/languages/python/tests/constraints.txt"; }

# Compiles the test application's Rust packages into the build's own cache, which would exceed its test's time limit.
tool_python-packages() {
    rustc --version
    cp -R "$root/languages/python/build" .dhow
    cp "$root/languages/python/tests/edge/constraints.txt" .dhow/requirements.txt
    PYTHONPATH=.dhow python3 -c 'from dhow_build.packages import install; assert "bcrypt._bcrypt" not in install([])'
    rm -r .dhow
}
