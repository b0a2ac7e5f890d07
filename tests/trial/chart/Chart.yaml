apiVersion: v2
name: chain
description: The applications of `cargo xtask trial`. The release's name selects one of them.
version: 1.0.0
