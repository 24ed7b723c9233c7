# The long suites, and the quicker tests again, with all that they need. A skipped test is a failure.
name: suites

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  # A release needs them.
  workflow_call:

permissions:
  contents: read

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        # The empty name selects the quicker tests.
        suite: ["", long, replicas, spin, cluster, cluster production]
    # The cluster is made of Debian 12's packages. It and other tests mount disks and create namespaces.
    container:
      image: rust:1-bookworm
      options: --privileged --init --ulimit nofile=65536
      volumes:
        # containerd cannot keep its layers on the container's own overlay.
        - /tmp
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    env:
      SUITE: ${{ matrix.suite }}
    steps:
      - name: Free disk space
        run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # `replicas` builds the previous release from its commit.
          fetch-depth: 0
      - name: Let root use the runner's clone
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Spin and SPIRE, which no package manager has
        working-directory: /tmp
        env:
          SPIN: v4.0.2
          SPIRE: 1.15.3
          SPIRE_SHA256: ca1a4d1155317bdd2afc7f36663828a10410c7c840e54725b90b4064b0a301c7
        run: |
          curl -fsSL --retry 3 -o spin.tgz "https://github.com/spinframework/spin/releases/download/$SPIN/spin-$SPIN-linux-amd64.tar.gz"
          curl -fsSL --retry 3 -o spire.tgz "https://github.com/spiffe/spire/releases/download/v$SPIRE/spire-$SPIRE-linux-amd64-musl.tar.gz"
          echo "$SPIRE_SHA256  spire.tgz" | sha256sum --check
          tar -xzf spin.tgz -C /usr/local/bin spin
          tar -xzf spire.tgz -C /usr/local --strip-components=1 "spire-$SPIRE/bin"
          spin --version
          spire-server --version
      - name: Install the other programs, and run the suite
        run: .ci/run --no-skips $SUITE
