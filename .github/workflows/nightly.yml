# New seeds, inputs, dependencies and advisories can fail an unchanged commit, so a release does not wait for this workflow.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  long-tests:
    uses: ./.github/workflows/long-tests.yml

  # Has no cache, because it builds the newest dependencies.
  install:
    runs-on: ubuntu-26.04
    timeout-minutes: 180
    # The image in which the release archive is built.
    container:
      image: rust:1.100-bookworm
      options: --init
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Cargo cannot install from a shallow clone.
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      # Cloning the checkout needs this entry too.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE/.git"
      - run: make test-install

  simulator:
    runs-on: ubuntu-26.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        # The plans that the seeds draw, and the fixed scenarios.
        plans: ["--scenario mixed", "--all-scenarios --chaos-s 60"]
    env:
      PLANS: ${{ matrix.plans }}
      # Memory grows with each seed, so one process runs only a few hundred.
      SEEDS: "300"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: ./.github/actions/cache
      - name: Simulate new seeds
        run: |
          first=$((GITHUB_RUN_NUMBER * SEEDS))
          make sim ARGS="$PLANS --keep-going --seeds $first..$((first + SEEDS))"

  fuzz:
    runs-on: ubuntu-26.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: ./.github/actions/cache
        with:
          workspace: fuzz/.package
      - run: cargo install cargo-fuzz --locked
      - run: make fuzz TIME=180
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-artifacts
          path: fuzz/artifacts

  advisories:
    runs-on: ubuntu-26.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: ./.github/actions/cache
      - run: cargo install cargo-audit --locked
      # A vulnerability fails the job. An unmaintained crate, such as bincode (see SECURITY.md), is only listed.
      - run: cargo audit
