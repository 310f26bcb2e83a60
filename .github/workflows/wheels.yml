name: Compiled wheels

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  wheel:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 40
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --init --privileged
    env:
      PYTHON: python3
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory '*'
      - run: .ci/install
      - run: make compile
      - run: make compiled-pytest
      - name: Give the wheel its manylinux tag
        run: |
          pip install auditwheel==6.8.2 patchelf
          auditwheel repair --wheel-dir dist .apart/wheel/*.whl
      - uses: actions/upload-artifact@v5
        with:
          name: wheel-${{ matrix.python }}-${{ runner.arch }}
          path: dist/*.whl
          if-no-files-found: error
