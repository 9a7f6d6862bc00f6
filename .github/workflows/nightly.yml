name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.job }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        job:
          - seeds
          - fuzz
          - soak
          - upgrade
          - operations
          - backups
          - scale
          - migration
          - compatibility
          - clients
          - page
          - deployments
          - slow-tests
          - times
          - advisories
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - if: matrix.job == 'scale'
        name: Make room on the disk
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # Several scenarios create user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/nightly ${{ matrix.job }}
      - if: failure() && matrix.job == 'fuzz'
        uses: actions/upload-artifact@v7
        with:
          name: failing-inputs
          path: fuzz/artifacts
