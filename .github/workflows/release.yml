# Pushing a tag such as v1.2.3 publishes the archive, the image and the chart, once all tests have passed.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  # Fails within seconds if the sources do not have the tag's version.
  chart:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/release.sh "$GITHUB_REF_NAME" "ghcr.io/${GITHUB_REPOSITORY,,}" target/dist
      - uses: actions/upload-artifact@v4
        with:
          name: chart
          path: target/dist
          if-no-files-found: error

  tests:
    needs: chart
    uses: ./.github/workflows/ci.yml

  long-tests:
    needs: chart
    uses: ./.github/workflows/nightly.yml

  archive:
    needs: chart
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The binary needs a glibc at least as new as the one it is built with.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: make dist
      - uses: actions/upload-artifact@v4
        with:
          name: archive
          path: target/dist/*.tar.gz
          if-no-files-found: error

  publish:
    needs: [chart, tests, long-tests, archive]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: chart
          path: target/chart
      - uses: actions/download-artifact@v4
        with:
          name: archive
          path: target/dist
      - name: Build the image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          docker build --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" --tag "$image" .
          test "$(docker run --rm "$image" version)" = "troupemq ${GITHUB_REF_NAME#v}"
          echo "IMAGE=$image" >>"$GITHUB_ENV"
      - name: Push the image and the chart
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$IMAGE"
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
