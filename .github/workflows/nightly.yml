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

  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests start their own Docker engine, which creates cgroups.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --cgroupns host
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-tools
      - run: .ci/setup/tools.sh ip:iproute2 nft:nftables
      - run: make test-containers
      - name: Fail if a test was skipped
        run: test -z "$(find target/containers -name '*.skipped')"

  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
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
          # The releases are built from the history.
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      - run: make test-upgrade

  install:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The image in which the release archive is built.
    container:
      image: rust:1.95-bookworm
      options: --init
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Cargo cannot install from a shallow clone.
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      # Cloning the checkout needs this entry too.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE/.git"
      - run: make test-install

  # The local cluster of `make test-kubernetes` needs cgroup v1, so this job uses the runner's kind.
  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # One test upgrades from a released chart.
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      - run: sudo .ci/setup/tools.sh mosquitto:mosquitto mosquitto_pub:mosquitto-clients
      - run: make image
      - name: Create a cluster with the image
        run: |
          kind create cluster --kubeconfig "$RUNNER_TEMP/kubeconfig" --wait 5m --config - <<'YAML'
          kind: Cluster
          apiVersion: kind.x-k8s.io/v1alpha4
          nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
          YAML
          docker tag troupemq troupemq:nightly
          kind load docker-image troupemq:nightly
      - run: make test-kubernetes KUBECONFIG="$RUNNER_TEMP/kubeconfig" IMAGE=troupemq:nightly

  simulator:
    runs-on: ubuntu-24.04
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
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - name: Simulate new seeds
        run: |
          first=$((GITHUB_RUN_NUMBER * SEEDS))
          make sim ARGS="$PLANS --keep-going --seeds $first..$((first + SEEDS))"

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
