name: Packages

on:
  push:
    tags: ["v*"]
  pull_request:
    paths: [.github/workflows/packages.yml, deploy/**, pyproject.toml, tests/manual/packages/**]
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - run: sh deploy/package.sh --optimize
      - uses: actions/upload-artifact@v6
        with:
          name: packages
          path: dist
          if-no-files-found: error

  test:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, stages: pythons install }
          - { runner: ubuntu-24.04, stages: source }
          - { runner: ubuntu-24.04-arm, stages: pythons install }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/download-artifact@v7
        with:
          name: packages
          path: dist
      - run: sudo sh tests/manual.sh packages ${{ matrix.stages }}

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: rustup toolchain install
      - run: . deploy/lib.sh && stamp_build
      - run: python -m pip wheel --no-deps --wheel-dir dist .
      - run: python -m venv venv && venv/bin/pip install --only-binary ':all:' dist/*.whl
      - run: venv/bin/python tests/manual/packages/client_smoke.py
      - uses: actions/upload-artifact@v6
        with:
          name: macos-wheel
          path: dist
          if-no-files-found: error
