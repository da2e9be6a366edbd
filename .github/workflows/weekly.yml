name: Weekly

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  traefik:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: sh tests/programs/check_traefik.sh

  # Builds the core once for all tests of this run.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install
      # This downloads Python into .cache/python. Unlike setup-python's, it also runs in the guest of the test vm.
      - run: sudo env PATH="$PATH" RUSTUP_HOME="$HOME/.rustup" sh -ec '. tests/support/lib.sh; use_python'
      - name: Let the cache read root's files
        run: sudo chown -R "$USER" .venv .cache python/knarr
      - uses: actions/cache/save@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            .venv
            .cache/python
            python/knarr/_core*.so
          key: core-${{ github.run_id }}

  manual:
    name: ${{ matrix.test }}
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        # packages.yml runs `packages`. `runtimes` needs a Debian host.
        test:
          - conformance
          - upgrade
          - devices
          - dra
          - drill
          - accidents
          - authorization
          - backups
          - clients
          - compose
          - controllers
          - coverage
          - mutants
          - mutations
          - csi
          - dashboard
          - databases
          - encryption
          - faults
          - fuzz
          - helm
          - histories
          - history
          - hosts 50
          - instructions
          - keys
          - kubelet
          - login
          - macos
          - manifests
          - metrics_server
          - addons
          - operators
          - gateway
          - ingress
          - tutorial
          - monitoring
          - odd
          - plan
          - releases
          - scheduler
          - services
          - soak
          - suites
          - user_namespaces
          - verdicts
          - vm
          - why knarr
          - why kubernetes
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: rustup toolchain install
      - uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        id: core
        with:
          path: |
            .venv
            .cache/python
            python/knarr/_core*.so
          key: core-${{ github.run_id }}
      - name: Mark the core as newer than the checkout
        if: steps.core.outputs.cache-hit == 'true'
        run: touch .venv/built
      - run: sudo env PATH="$PATH" RUSTUP_HOME="$HOME/.rustup" sh tests/manual.sh ${{ matrix.test }}
      - if: matrix.test == 'coverage' && !cancelled()
        run: cat .cache/coverage/summary.md >>"$GITHUB_STEP_SUMMARY"
      - if: matrix.test == 'coverage' && !cancelled()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: coverage
          path: .cache/coverage/html
          include-hidden-files: true
          if-no-files-found: error
