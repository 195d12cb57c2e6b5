name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  slow-tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests install Debian packages, create network namespaces and mount file systems.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-tools
      - run: make lint-production
      - run: make test-slow
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: slow-test-results
          path: |
            target/nextest/default/junit.xml
            target/histories

  simulator:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      # Memory grows with each seed, so one process runs only a few hundred.
      SEEDS: "300"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - name: Simulate new seeds
        run: |
          first=$((GITHUB_RUN_NUMBER * SEEDS))
          make sim ARGS="--seeds $first..$((first + SEEDS))"

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: rustup toolchain install nightly --profile minimal
      - run: cargo install cargo-fuzz --locked
      - run: make fuzz TIME=180
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-artifacts
          path: fuzz/artifacts

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo install cargo-audit --locked
      # A vulnerability fails the job. An unmaintained crate, such as bincode (see SECURITY.md), is only listed.
      - run: cargo audit
