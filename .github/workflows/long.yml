name: Long suites

on:
  schedule:
    - cron: "23 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: line-tables-only

jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        target: [test-long, test-packages, test-install, side-by-side, crates, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0 # The compatibility checks read earlier releases.
      - uses: ./.github/actions/setup
      - run: make ${{ matrix.target }}
        env:
          PUSHONCE_FUZZ_SECONDS: 10

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Install Debian's keys, with which debootstrap verifies the base image
        run: sudo apt-get update && sudo apt-get install -y debian-archive-keyring
      - name: Run make image as root
        run: sudo env "PATH=$PATH" "RUSTUP_HOME=$(rustup show home)" make image

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Check advisories
        run: |
          deny=$(functional/tool cargo-deny)
          "$deny" check advisories
