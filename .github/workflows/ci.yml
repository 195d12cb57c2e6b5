name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # `make test` alone has a build without the optional features, which `.ci/run` does not make.
  lints-and-first-tier:
    runs-on: ubuntu-26.04
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      options: --init
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-tools
      - uses: ./.github/actions/cache
      - run: make lint
      - run: make test

  # `make run` has its own profile, features and allocator.
  quick-start:
    runs-on: ubuntu-26.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: ./.github/actions/cache
      - run: make build-fast
      - name: Send messages through the node of make run
        run: |
          make run &
          trap 'kill $!' EXIT
          timeout 60 sh -c 'until target/fast/troupemq health; do sleep 1; done'
          target/fast/troupemq bench pubsub 127.0.0.1:1883 --pairs 2 --rate 20 --duration 2 --quiet

  docs:
    runs-on: ubuntu-26.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: make docs

  # Includes the unit tests, because a guarantee counts as proved only by the tests of one run.
  test:
    runs-on: ubuntu-26.04
    timeout-minutes: 120
    # The tests install Debian packages, create network namespaces and mount file systems.
    # Those with a memory limit create a group below the root of cgroup v2.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns host
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-tools
      - uses: ./.github/actions/cache
      - run: .ci/run --no-lints
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: test-results
          path: |
            target/test-results
            target/histories
            target/*.log
