# The long tests of the locked sources. They run every night, and a release waits for them.
name: Long tests

on:
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  slow-tests:
    runs-on: ubuntu-26.04
    timeout-minutes: 120
    # The tests install Debian packages, create network namespaces and mount file systems.
    # Those with a memory limit create a group below the root of cgroup v2.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns host
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-tools
      - uses: ./.github/actions/cache
        with:
          shared-key: long-tests
      - run: make test-slow
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: slow-test-results
          path: |
            target/nextest/default/junit.xml
            target/histories

  containers:
    runs-on: ubuntu-26.04
    timeout-minutes: 180
    # The tests start their own Docker engine, which creates cgroups.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns host
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-tools
      - uses: ./.github/actions/cache
        with:
          shared-key: long-tests
      - run: .ci/setup/tools.sh ip:iproute2 nft:nftables
      - run: make test-containers
      - name: Fail if a test was skipped
        run: test -z "$(find target/containers -name '*.skipped')"

  upgrade:
    runs-on: ubuntu-26.04
    timeout-minutes: 180
    # The tests install Debian packages, create network namespaces and mount file systems.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    env:
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The releases are built from the history.
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      - uses: ./.github/actions/cache
        with:
          shared-key: long-tests
      - run: make test-upgrade

  # The local cluster of `make test-kubernetes` needs cgroup v1, so this job uses the runner's kind.
  kubernetes:
    runs-on: ubuntu-26.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # One test upgrades from a released chart.
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      - uses: ./.github/actions/cache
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
