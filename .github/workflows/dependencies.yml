# Advisories appear without a change of ours, so this also runs each day.
name: dependencies

on:
  schedule:
    - cron: "43 4 * * *"
  pull_request:
    paths: ["**/Cargo.lock", deny.toml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install --no-self-update
      - name: Install cargo-deny
        run: cargo install --locked --debug cargo-deny@0.19.0
      - run: .ci/check-dependencies
