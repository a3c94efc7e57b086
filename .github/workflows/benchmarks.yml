name: Benchmarks

on:
  schedule:
    - cron: "23 3 * * 4"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        target: [bench, bench-incident, bench-scale, compare, compare-clients, compare-steps, instructions, overload, pass-through, recover, week]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - if: matrix.target == 'instructions'
        run: sudo apt-get update && sudo apt-get install -y valgrind
      - run: make ${{ matrix.target }}
      - name: Show the figures that this run would publish
        if: always()
        run: git diff -- '*.md'
