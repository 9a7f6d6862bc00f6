# A tag vVERSION publishes a release. Started by hand, this makes and tries the files, and publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  MDS_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  build:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    strategy:
      matrix:
        include:
          - { machine: x86_64, runner: ubuntu-24.04, parts: packages images charts site judge }
          - { machine: aarch64, runner: ubuntu-24.04-arm, parts: packages images judge }
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: deploy/release target/dist ${{ matrix.parts }}
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ matrix.machine }}
          path: target/dist

  judges:
    needs: ci
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/download-artifact@v8
        with:
          pattern: judge-*
          path: target/judges
      - run: MDS_JUDGES=$PWD/target/judges deploy/release target/dist judge
      - uses: actions/upload-artifact@v7
        with:
          name: release-judges
          path: target/dist

  publish:
    if: github.event_name == 'push'
    needs: [ci, build, judges]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          path: target
      - run: deploy/publish target/release-*
        env:
          GH_TOKEN: ${{ github.token }}

  site:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release-x86_64
      - run: tar -xzf mydatastore-*-site.tar.gz --one-top-level=site --strip-components=1
      - uses: actions/upload-pages-artifact@v4
        with:
          path: site
      - id: pages
        uses: actions/deploy-pages@v5
