name: test

on:
  push:
    branches: [main]
  pull_request:
  # A release needs them.
  workflow_call:

permissions:
  contents: read

concurrency:
  # In a release, `github.workflow` is the caller's name, so a push cannot cancel its tests.
  group: test-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    # A release runs the same two commands through suites.yml, without a cache.
    if: github.workflow != 'release'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        suite: ["", long]
    # See suites.yml.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --ulimit nofile=65536
      volumes: [/tmp, "/usr:/host/usr"]
    env:
      SUITE: ${{ matrix.suite }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/debian
      - run: .ci/install-spin-and-spire
      - uses: Swatinem/rust-cache@d1527c8f67ef9af357290475d4af4b0fab8f12e0 # v2.9.3
        with:
          cache-directories: ~/.cache/kgents-ci
          cache-targets: false
          cache-bin: false
          save-if: ${{ github.ref == 'refs/heads/main' && matrix.suite == '' }}
      - run: .ci/run --no-skips ${SUITE:+"$SUITE"}
      - name: Keep only third-party builds in the cache
        run: .ci/with-cache true

  # An ordinary user on a new machine, where tests skip what is not installed.
  bare:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/prepare-runner
      - run: cargo xtask test --bare
