# Publishes under the name of the repository that it runs in. See "Releases" in CONTRIBUTING.md.
# A manual run pushes, signs and releases nothing, even on a tag.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  names:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install --no-self-update
      - name: Check that the tag names the version of the crate
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
        run: cargo xtask release names ${TAG:+--tag "$TAG"}

  test:
    uses: ./.github/workflows/test.yml

  suites:
    uses: ./.github/workflows/suites.yml

  packages:
    needs: names
    uses: ./.github/workflows/packages.yml

  rehearse:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 90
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
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: dist-*
          merge-multiple: true
          path: target/dist
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: images-*
          path: target/built
      - run: .ci/run rehearse --images target/built/images-{x86_64,aarch64}/kgents.tar
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: rehearsal
          path: target/publish
          if-no-files-found: error
          overwrite: true
          retention-days: 7

  # A manual run stops after the set-up.
  publish:
    needs: [test, suites, packages, rehearse]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write # the release
      packages: write # ghcr.io
      id-token: write # the signing certificate
      attestations: write # the signed provenance
    # The same skopeo and Helm as in the rehearsal.
    container:
      image: buildpack-deps:bookworm
      volumes: ["/usr:/host/usr"]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/prepare-runner
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
        with:
          init-shell: none
          generate-run-shell: false
          post-cleanup: none
      - name: Install skopeo, Helm and gh
        run: |
          apt-get install -y -q --no-install-recommends skopeo
          micromamba create -q -y -p /opt/publish -c conda-forge kubernetes-helm gh
          ln -s /opt/publish/bin/{helm,gh} /usr/local/bin
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: dist-*
          merge-multiple: true
          path: target/dist
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: images-*
          path: target/built
      # This also compiles xtask, so no build script runs with the token in its environment.
      - id: names
        run: cargo xtask release names >>"$GITHUB_OUTPUT"
      - name: Push the images, the Spin application and the chart
        if: github.event_name == 'push'
        env:
          IMAGES: ${{ steps.names.outputs.registry }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
        run: cargo xtask release publish --registry "$IMAGES" --images target/built/images-{x86_64,aarch64}/kgents.tar
      # Most plans have no attestations for private repositories.
      - name: Sign the provenance of the files
        if: github.event_name == 'push' && !github.event.repository.private
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: target/publish/*
      - name: Sign the provenance of the images and the chart
        if: github.event_name == 'push' && !github.event.repository.private
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: target/publish-subjects.txt
      - name: Create the release
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ steps.names.outputs.prerelease }}
        run: .ci/create-release "$GITHUB_REF_NAME" "$PRERELEASE" target/publish/*
