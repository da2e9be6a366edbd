name: Tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        stages: ["", long]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      # Kubernetes' programs then come from conda-forge and need no build.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup toolchain install
      # Real containers need root. The other variables let root find the runner's tools.
      - run: sudo env PATH="$PATH" RUSTUP_HOME="$HOME/.rustup" .ci/run ${{ matrix.stages }}
