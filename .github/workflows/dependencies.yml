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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install --no-self-update
      - name: Install cargo-deny
        run: cargo install --locked --debug cargo-deny@0.22.3
      - run: .ci/check-dependencies
