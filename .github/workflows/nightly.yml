name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        target: [test-nightly, test-upstream, test-long]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0} # The upgrade test builds the previous release.
      - uses: ./.github/actions/setup
      # The tests of full disks, power loss and containers need root.
      - run: sudo env "PATH=$PATH" .ci/run ${{ matrix.target }}

  govulncheck:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
      - run: go -C iceberg run golang.org/x/vuln/cmd/govulncheck@latest ./...

  snapshot:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - uses: ./.github/actions/setup
      - run: make release
      - run: sudo make test-release
      - run: docker build --pull -t moldau . && docker run --rm moldau version
      - run: deploy/release/chart.sh moldau 0.0.0 bin
