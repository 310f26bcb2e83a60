name: Gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.14"]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      # Debian 12 has Redis 7.0, with which the tests compare answers.
      image: python:${{ matrix.python }}-bookworm
      # Tests mount small disks and create network namespaces.
      options: --init --privileged
    env:
      PYTHON: python3
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Tests run earlier releases.
          persist-credentials: false
      - run: git config --system --add safe.directory '*'
      - run: .ci/run

  workflows:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: docker://rhysd/actionlint:1.7.12
      - run: shellcheck .ci/install .ci/run
