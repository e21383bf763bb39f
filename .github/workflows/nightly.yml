name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-latest
    # The tests install Debian's packages, and make network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged
      # Some tests start containers, whose engine needs a file system of its own.
      volumes:
        - /var/lib/docker
    env:
      DOCKER_HOST: unix:///run/tests-docker.sock
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the previous release from the history.
          fetch-depth: 0
      - name: Start a Docker engine
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -qq && apt-get install -y -qq docker.io docker-compose
          dockerd --host "$DOCKER_HOST" >/tmp/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done'
      - name: Fetch Pagila, a published schema
        run: |
          git clone --quiet --filter=blob:none --no-checkout https://github.com/devrimgunduz/pagila /tmp/pagila
          cd /tmp/pagila
          git checkout "$(git rev-list -1 --first-parent --before=2024-01-23T12:00Z HEAD)" -- pagila-schema.sql
      - run: PAGILA=/tmp/pagila/pagila-schema.sql ./test all
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: test-results
          path: |
            target/nextest/*.xml
            target/tmp/logs

  fuzz:
    runs-on: ubuntu-latest
    container: rust:1.100-bookworm
    strategy:
      fail-fast: false
      matrix:
        target: [parser, wire, log, backup]
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: sql-tests/security/fuzz/run ${{ matrix.target }} -max_total_time=1200
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: inputs-${{ matrix.target }}
          path: target/tmp/fuzz/*-*
