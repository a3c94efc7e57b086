# Publishes to each registry that the owner has switched on: see .github/RELEASING.md.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

jobs:
  checks:
    uses: ./.github/workflows/ci.yml

  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .github/version check "$GITHUB_REF_NAME"
      - name: Check advisories
        run: |
          deny=$(functional/tool cargo-deny)
          "$deny" check advisories
      - run: cargo publish --workspace --locked --dry-run

  packages:
    uses: ./.github/workflows/packages.yml

  crates:
    if: vars.PUBLISH_CRATES == 'true'
    needs: [checks, package, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    environment: release
    permissions:
      contents: read
      id-token: write
    env:
      HAS_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN != '' }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      # Trusted publishing can't create a crate, so the first release uses the secret.
      - id: trusted
        if: env.HAS_TOKEN == 'false'
        uses: rust-lang/crates-io-auth-action@v1
      - run: .github/publish crates "$GITHUB_REF_NAME"
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN || steps.trusted.outputs.token }}

  pypi:
    if: vars.PUBLISH_PYPI == 'true'
    needs: [checks, package, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: wheel-*
          merge-multiple: true
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  npm:
    if: vars.PUBLISH_NPM == 'true'
    needs: [checks, package, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      # Trusted publishing needs npm 11.5.1, which this version of Node.js includes.
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/download-artifact@v7
        with:
          name: packages
          path: target/packages
      - run: .github/publish npm "$GITHUB_REF_NAME" target/packages
