name: Prepare
description: Installs Rust, Node.js, micromamba and system packages
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - run: .ci/prepare
      shell: bash
