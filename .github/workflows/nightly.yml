# Searches for new faults with fuzzers and unused seeds of the simulator. Their results are independent of any one change, so
# they are not part of .ci/run. Also runs `cargo test` without optimisation.
# This workflow is checked with actionlint, but has never run on a forge.
name: Nightly

on:
  schedule:
    - cron: "41 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  simulator:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # Each run has its own range. Repeating a run repeats its seeds.
      - run: |
          first=$((GITHUB_RUN_NUMBER * 5000))
          export DUNLIN_SIMULATOR_SEEDS="$first..$((first + 5000))"
          echo "Seeds: $DUNLIN_SIMULATOR_SEEDS" | tee -a "$GITHUB_STEP_SUMMARY"
          cargo simulate --locked delivery -- --nocapture
      - if: ${{ !cancelled() }}
        run: cargo simulate --locked all_bugs_are_detected -- --ignored

  # `.ci/run` optimises the broker, but the README's command doesn't.
  unoptimised:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      # Tests listen on ::1.
      options: --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo test --locked

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: rustup toolchain install nightly --profile minimal
      - run: cargo install --locked cargo-fuzz
      # Continues with the inputs that earlier runs have found.
      - uses: actions/cache@v5
        with:
          path: target/fuzz-corpus
          key: fuzz-corpus-${{ github.run_id }}
          restore-keys: fuzz-corpus-
      - run: .ci/fuzz
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: failing-inputs
          path: "**/fuzz/artifacts"
