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
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # .ci/setup needs Debian 12 and root.
      image: rust:1.95-bookworm
      # Tests create namespaces with full disks and failing networks, kill processes that have children, and listen on ::1.
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v6
        with:
          # .ci/setup builds the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/run
        env:
          DUNLIN_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.sha }}
      - uses: actions/upload-artifact@v7
        with:
          name: manual
          path: target/book
          if-no-files-found: error
