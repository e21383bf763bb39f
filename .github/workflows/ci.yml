name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    # The tests install Debian's packages, and make network namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      # A test that cannot run fails CI, and one test needs this published schema.
      - name: Fetch Pagila
        run: |
          git clone --quiet --filter=blob:none --no-checkout https://github.com/devrimgunduz/pagila /tmp/pagila
          cd /tmp/pagila
          git checkout "$(git rev-list -1 --first-parent --before=2024-01-23T12:00Z HEAD)" -- pagila-schema.sql
      - run: PAGILA=/tmp/pagila/pagila-schema.sql .ci/run
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: test-results
          path: |
            target/nextest/*.xml
            target/tmp/logs

  # README's two commands, with only Rust and a C compiler and without root.
  platforms:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-latest, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    env:
      CARGO_INCREMENTAL: 0
      CARGO_PROFILE_DEV_DEBUG: 0
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo run --locked --profile quick -- --version
      - run: cargo test --locked --no-fail-fast

  dependencies:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
