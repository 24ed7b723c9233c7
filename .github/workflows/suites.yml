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
    # /tmp is a volume because containerd cannot keep its layers on the container's own overlay.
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
          # `replicas` builds the previous release from its commit.
          fetch-depth: 0
      - uses: ./.github/actions/debian
      - run: .ci/install-spin-and-spire
      - name: Install the other programs, and run the suite
        run: .ci/run --no-skips $SUITE
