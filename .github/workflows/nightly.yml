name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          shards=$(python3 -m scripts.run_shards --list)
          echo "shards=$shards" >> "$GITHUB_OUTPUT"

  shard:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.list.outputs.shards) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: python:3.11-bookworm
      options: --init --privileged
    env:
      PYTHON: python3
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory '*'
      - run: .ci/install all
      # Debian's NATS cannot sync each write, so it is built from its makers' source.
      - if: matrix.shard == 'bench'
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - if: matrix.shard == 'bench'
        run: GOBIN=/usr/local/bin go install github.com/nats-io/nats-server/v2@v2.15.1
      # The long tests of deploy/ need these, which Debian 12 lacks or has in old versions.
      - if: matrix.shard == 'docs'
        working-directory: /usr/local/bin
        run: |
          curl -fsSLO https://dl.k8s.io/release/v1.34.1/bin/linux/amd64/kubectl
          curl -fsSLO https://dl.k8s.io/release/v1.34.1/bin/linux/amd64/kube-apiserver
          curl -fsSLo docker-compose https://github.com/docker/compose/releases/download/v2.39.4/docker-compose-linux-x86_64
          chmod +x kubectl kube-apiserver docker-compose
      # Seven chaos runs last 15 minutes each, and too many at once would starve their nodes.
      - if: matrix.shard == 'chaos'
        run: echo WORKERS=2 >> "$GITHUB_ENV"
      - run: make test-all SHARDS=${{ matrix.shard }} BUILD=${{ matrix.build }} ARGS=--long

  # Users get the newest dependencies, not the locked ones.
  newest-dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make test LOCK=/dev/null

  # Many other tests need Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: pip install --constraint constraints.txt --editable '.[dev]'
      - run: |
          ulimit -n 10240
          python -m pytest tests/integration/test_{data_plane,directory_files,django_test_runners}.py

  fresh-seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make simulate JOBS=4
      - if: ${{ !cancelled() }}
        run: make chaos
      - if: failure()
        uses: actions/upload-artifact@v5
        with:
          name: failed-runs
          include-hidden-files: true
          path: |
            .simulation/
            flo-chaos-*/
