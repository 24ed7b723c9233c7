# Builds and tests the packages and images of each platform. A release publishes the artifacts.
name: packages

on:
  # No other workflow builds for ARM or macOS.
  schedule:
    - cron: "29 3 * * 1"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    # A binary needs the glibc that it was built with, or a later one. Ubuntu 22.04 has 2.35.
    container:
      image: buildpack-deps:jammy
      options: --init --ulimit nofile=65536
      volumes: ["/usr:/host/usr"]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/prepare-runner
      - run: rustup component add llvm-tools
      - id: names
        run: cargo xtask release names >>"$GITHUB_OUTPUT"
      - run: cargo xtask dist --lto --pgo --registry "$IMAGES"
        env:
          IMAGES: ${{ steps.names.outputs.registry }}
      # The images reuse the package's binary and profile.
      - run: cargo xtask image --lto --pgo
      - run: cargo xtask dist --verify
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: dist-linux-${{ matrix.arch }}
          path: |
            target/dist/*.tar.xz
            target/dist/*.deb
          if-no-files-found: error
          overwrite: true
          retention-days: 7
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: images-${{ matrix.arch }}
          path: |
            target/images/kgents.tar
            target/images/layers/sidecar.tar
          if-no-files-found: error
          overwrite: true
          retention-days: 7

  # On another machine and distribution than built them.
  test-linux:
    needs: linux
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # See suites.yml.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --ulimit nofile=65536
      volumes: [/tmp, "/usr:/host/usr"]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/debian
      - run: .ci/install-spin-and-spire
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: dist-linux-${{ matrix.arch }}
          path: target/dist
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: images-${{ matrix.arch }}
          path: target/images
      - run: .ci/run --no-skips package

  macos:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: x86_64, runner: macos-26-intel }
          - { arch: aarch64, runner: macos-26 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
    env:
      # Otherwise the C code of dependencies is compiled for the runner's version.
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/prepare-runner
      - id: names
        run: cargo xtask release names >>"$GITHUB_OUTPUT"
      - run: cargo xtask dist --lto --registry "$IMAGES"
        env:
          IMAGES: ${{ steps.names.outputs.registry }}
      - run: cargo xtask dist --verify
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: dist-macos-${{ matrix.arch }}
          path: target/dist/*.tar.xz
          if-no-files-found: error
          overwrite: true
          retention-days: 7
