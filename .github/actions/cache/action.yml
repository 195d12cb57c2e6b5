name: Cache
description: Restores the downloaded and compiled dependencies. Use it after the toolchain is installed.

inputs:
  shared-key:
    description: A name for jobs that build with the same settings. Without it, a job has its own cache.
    default: ""
  workspace:
    description: The folder of the Cargo workspace.
    default: .

runs:
  using: composite
  steps:
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.shared-key }}
        workspaces: ${{ inputs.workspace }}
        # Branches and tags read the caches of main. Their own would evict those from the repository's quota.
        save-if: ${{ github.ref == 'refs/heads/main' }}
