# Every night: the tests at their full depth.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

jobs:
  tests:
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build the released programs from their commits.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: stable
      # Network namespaces, test disks and package installs need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" tests/run long
