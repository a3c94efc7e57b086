# Builds a wheel for each platform, and one npm package with all their binaries. It publishes nothing.
name: Packages

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  wheel:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - id: maturin
        run: sed -n 's/^maturin==/version=v/p' packages/python/build-requirements.txt >>"$GITHUB_OUTPUT"
      # On Linux it builds in a container, so that the binary needs no newer glibc than 2.28.
      - uses: PyO3/maturin-action@v1
        with:
          maturin-version: ${{ steps.maturin.outputs.version }}
          rust-toolchain: "1.100"
          manylinux: "2_28"
          working-directory: packages/python
          args: --release --out ../../target/packages
      - uses: actions/upload-artifact@v6
        with:
          name: wheel-${{ matrix.runner }}
          path: target/packages
          if-no-files-found: error

  npm:
    needs: wheel
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: wheel-*
          merge-multiple: true
          path: target/packages
      - run: packages/node/pack.py target/packages
      - run: functional/packages/check --packages target/packages
      - uses: actions/upload-artifact@v6
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  install:
    needs: npm
    strategy:
      matrix:
        runner: [ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: packages
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Install both packages, and start their binary
        run: |
          python3 -m venv venv
          venv/bin/pip install --no-index --find-links . pushonce
          venv/bin/python -c 'import pushonce'
          venv/bin/pushonce --version
          npm install ./pushonce-*.tgz
          node --eval 'require("pushonce")'
          node_modules/.bin/pushonce --version
