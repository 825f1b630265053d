# Looks for dependencies with known vulnerabilities. Advisories appear without any change in this repository, so the check
# runs daily and is not part of .ci/run. This workflow is checked with actionlint, but has never run on a forge.
name: Advisories

on:
  schedule:
    - cron: "23 5 * * *"
  pull_request:
    paths: [Cargo.lock, .ci/deny, .ci/deny.toml]
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/deny advisories
