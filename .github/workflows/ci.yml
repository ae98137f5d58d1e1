# The checks of .ci/run in parallel jobs, and README's test commands and the smoke test on each platform.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true}
      - if: runner.os != 'Windows'
        run: make test smoke
      # The tests of env check the rules of NTFS on which the log relies, and which Wine lacks.
      - if: runner.os == 'Windows'
        run: go test ./cmd/moldau ./moldautest ./internal/kit/env/...

  check:
    strategy:
      fail-fast: false
      matrix:
        targets: [lint lint-scripts lint-release site, test-all, test-iceberg, test-interop, race]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: .ci/run ${{ matrix.targets }}
