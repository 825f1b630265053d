# Runs all checks and tests. This workflow is checked with actionlint, but has never run on a forge.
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
  run:
    strategy:
      fail-fast: false
      matrix:
        part: [lint, test, simulator, system]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      # .ci/setup needs Debian 12 and root.
      image: rust:1.100-bookworm
      # Tests create namespaces with full disks and failing networks, kill processes that have children, and listen on ::1.
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v6
        with:
          # .ci/reference builds the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # Keeps compiled dependencies, the previous release and the programs that tests need.
      - uses: actions/cache@v5
        with:
          path: ~/.cache/dunlin-tests
          key: ${{ matrix.part }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/setup', 'sdk/**', 'broker/tools/cli/src/commands/plugin/**', 'broker/tests/cluster/reference.rs') }}
          restore-keys: ${{ matrix.part }}-
      - run: .ci/run ${{ matrix.part }}
        env:
          DUNLIN_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.sha }}
      - uses: actions/upload-artifact@v7
        if: matrix.part == 'system'
        with:
          name: manual
          path: target/book
          if-no-files-found: error

  single-broker:
    strategy:
      fail-fast: false
      matrix:
        system: [macos-15, windows-2025]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 90
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal --component clippy && rustup default 1.100
      - run: cargo clippy --locked --package dunlin --package dunlin-os --lib --bins -- -D warnings
      # The ignored test installs the Windows service. The scale makes 20 kills of each test in `faults`.
      - run: >-
          cargo test --locked --config .cargo/optimized.toml --package dunlin --package dunlin-os --lib --test conformance
          --test portable --test faults --no-fail-fast -- --include-ignored
        env:
          DUNLIN_TEST_SCALE: 5
