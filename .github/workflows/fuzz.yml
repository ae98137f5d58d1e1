name: Fuzz

on:
  schedule:
    - cron: "43 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: make fuzz FUZZTIME=4m
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: failing-inputs, path: "**/testdata/fuzz"}
