name: Prepare
description: Installs Rust, Node.js, micromamba and system packages
inputs:
  packages:
    description: Further Debian packages
    default: ""
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v6
      with:
        node-version: 22
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - run: .ci/prepare $PACKAGES
      shell: bash
      env:
        PACKAGES: ${{ inputs.packages }}
