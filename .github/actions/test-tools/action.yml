name: Test tools
description: Installs the tools that the test targets use but do not install themselves.

runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # The version and components in rust-toolchain.toml.
    - run: rustup toolchain install
      shell: bash
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
