name: Set up
description: Installs Rust, and frees disk space for the builds. The make targets install everything else.

runs:
  using: composite
  steps:
    - name: Free disk space
      if: runner.environment == 'github-hosted'
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
    - name: Allow user namespaces, in which tests mount a small disk
      if: runner.environment == 'github-hosted'
      shell: bash
      run: sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
    - name: Install Rust
      shell: bash
      run: |
        rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt --no-self-update
        rustup default 1.100
