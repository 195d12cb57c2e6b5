# Pushing a tag such as v1.2.3 publishes the archives, the image and the chart, once CI and the long tests have passed.
# Each architecture is built natively, without a cache. .cargo/config.toml sets the allocator's page size for ARM64.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  # Fails within seconds if the sources do not have the tag's version.
  chart:
    runs-on: ubuntu-26.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: .ci/release.sh "$GITHUB_REF_NAME" "ghcr.io/${GITHUB_REPOSITORY,,}" target/dist
      - uses: actions/upload-artifact@v7
        with:
          name: chart
          path: target/dist
          if-no-files-found: error

  tests:
    needs: chart
    uses: ./.github/workflows/ci.yml

  long-tests:
    needs: chart
    uses: ./.github/workflows/long-tests.yml

  archive:
    needs: chart
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-26.04}
          - {arch: arm64, runner: ubuntu-26.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The binary needs a glibc at least as new as the one it is built with.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: make dist
      - name: Test the binary as one node and as a cluster
        env:
          CARGO_PROFILE_DEV_DEBUG: "0"
        run: TROUPEMQ_BIN="$PWD/target/fat-lto/troupemq" cargo test --workspace --test cluster-tests "deploy::install::"
      - uses: actions/upload-artifact@v7
        with:
          name: archive-${{ matrix.arch }}
          path: target/dist/*.tar.gz
          if-no-files-found: error

  image:
    needs: chart
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-26.04}
          - {arch: arm64, runner: ubuntu-26.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Build the image
        env:
          ARCH: ${{ matrix.arch }}
        run: |
          docker build --build-arg BUILD=fat-lto --tag "troupemq:$ARCH" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
          test "$(docker run --rm "troupemq:$ARCH" version)" = "troupemq ${GITHUB_REF_NAME#v}"
          docker save --output "image-$ARCH.tar" "troupemq:$ARCH"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.arch }}
          path: image-*.tar
          if-no-files-found: error

  publish:
    needs: [chart, tests, long-tests, archive, image]
    runs-on: ubuntu-26.04
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: chart
          path: target/chart
      - uses: actions/download-artifact@v8
        with:
          pattern: archive-*
          merge-multiple: true
          path: target/dist
      - uses: actions/download-artifact@v8
        with:
          pattern: image-*
          merge-multiple: true
          path: target/images
      - name: Push the image and the chart
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          for arch in amd64 arm64; do
            docker load --input "target/images/image-$arch.tar"
            docker tag "troupemq:$arch" "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          helm push target/chart/*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          cp target/chart/*.tgz target/dist
          cd target/dist
          sha256sum -- *.tar.gz *.tgz >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "TroupeMQ ${GITHUB_REF_NAME#v}" --notes-file ../chart/notes.md ./*
