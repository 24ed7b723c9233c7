# Publishes under the name of the repository that it runs in. See "Releases" in CONTRIBUTING.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  suites:
    uses: ./.github/workflows/suites.yml

  names:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.names.outputs.version }}
      registry: ${{ steps.names.outputs.registry }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag names the version of the crate
        id: names
        env:
          REPOSITORY: ${{ github.repository }}
        run: |
          version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "tag $GITHUB_REF_NAME does not match version $version in Cargo.toml" >&2
            exit 1
          fi
          # Image names are lower case.
          printf 'version=%s\nregistry=ghcr.io/%s\n' "$version" "${REPOSITORY,,}" >>"$GITHUB_OUTPUT"

  dist:
    needs: names
    strategy:
      matrix:
        # A Linux binary needs the glibc that it was built with, or a later one.
        runner: [ubuntu-22.04, ubuntu-22.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install --no-self-update
      - name: Install GNU tar and sha256sum
        if: runner.os == 'macOS'
        run: |
          brew install gnu-tar coreutils
          for formula in gnu-tar coreutils; do
            echo "$(brew --prefix "$formula")/libexec/gnubin" >>"$GITHUB_PATH"
          done
      - if: runner.os == 'macOS'
        run: cargo xtask dist --lto
      # The images reuse the package's binary and profile.
      - if: runner.os == 'Linux'
        run: |
          rustup component add llvm-tools
          cargo xtask dist --lto --pgo
          cargo xtask image --lto --pgo
      - run: cargo xtask dist --verify
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
          if-no-files-found: error
      - if: runner.os == 'Linux'
        uses: actions/upload-artifact@v4
        with:
          name: images-${{ matrix.runner }}
          path: |
            target/images/kgents.tar
            target/images/layers/sidecar.tar
          if-no-files-found: error

  images:
    needs: [names, test, suites, dist]
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, built-on: ubuntu-22.04, arch: amd64 }
          - { runner: ubuntu-24.04-arm, built-on: ubuntu-22.04-arm, arch: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    env:
      VERSION: ${{ needs.names.outputs.version }}
      REGISTRY: ${{ needs.names.outputs.registry }}
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install --no-self-update
      - uses: actions/download-artifact@v4
        with:
          name: dist-${{ matrix.built-on }}
          path: target/dist
      - uses: actions/download-artifact@v4
        with:
          name: images-${{ matrix.built-on }}
          path: target/images
      - name: Test the package and the images, on another machine than built them
        run: .ci/run package
      - run: sudo apt-get update -q && sudo apt-get install -y -q skopeo
      - name: Push the images of this architecture
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for tag in "$VERSION" "$VERSION-toolchain" "$VERSION-sidecar"; do
            skopeo copy "oci-archive:target/images/kgents.tar:$tag" "docker://$REGISTRY/kgents:$tag-$ARCH"
          done
      - name: Push the Spin application, which runs on every architecture
        if: matrix.arch == 'amd64'
        run: target/package-under-test/bin/kgents app push -f . "$REGISTRY/suite:$VERSION"

  publish:
    needs: [names, dist, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ needs.names.outputs.version }}
      REGISTRY: ${{ needs.names.outputs.registry }}
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - name: Join the architectures under one tag
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for tag in "$VERSION" "$VERSION-toolchain" "$VERSION-sidecar"; do
            image=$REGISTRY/kgents:$tag
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
      - name: Push the chart, with these images as its default
        run: |
          sed -i "/^image:/,/^  repository:/{/^  #/d;s|repository: .*|repository: $REGISTRY/kgents|}" spinkube/chart/values.yaml
          helm package spinkube/chart --version "$VERSION" --app-version "$VERSION" --destination dist
          chart=dist/kgents-$VERSION.tgz
          helm template kgents "$chart" --kube-version 1.34.0 | grep -F "image: \"$REGISTRY/kgents:$VERSION\""
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "$chart" "oci://$REGISTRY/charts"
      - name: Attach the packages to the release
        run: |
          (cd dist && sha256sum kgents* >SHA256SUMS)
          if gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1; then
            gh release upload "$GITHUB_REF_NAME" --clobber dist/*
          else
            gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes dist/*
          fi
