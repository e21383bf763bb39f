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
    # The tests compare with Debian's PostgreSQL 15, and make network namespaces.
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

  dependencies:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
