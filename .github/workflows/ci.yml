# On each push and pull request: everything that a change must pass.
name: ci
on:
  push:
    branches: ["**"]
  pull_request:

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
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
      - uses: actions/cache@v4
        with:
          path: ~/.cache/hotspare/releases
          key: releases-${{ hashFiles('tests/releases') }}
      - run: folder=$(tests/releases) && echo "HOTSPARE_TEST_RELEASES=$folder" >>"$GITHUB_ENV"
      # Network namespaces, test disks and package installs need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
