name: test

on:
  push:
    branches: [main]
  pull_request:
  # The release workflow runs the tests first.
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run, .ci/run long, cargo xtask test --bare]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.command }}
          cache-directories: ~/.cache/kgents-ci
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: ${{ matrix.command }}
      - name: Keep only third-party builds in the cache
        run: .ci/with-cache true
