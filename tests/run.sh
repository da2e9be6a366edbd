#!/bin/sh
# Runs the tests. Each stage first installs and builds what it needs.
# usage: sh tests/run.sh [STAGE ...]      no argument: lint rust sim python cluster
#   quick     lint, and the unit tests of Rust and Python
#   lint      formatting, lints, types, layers, generated files
#   rust      all tests of the crates, some with a real etcd
#   sim       the simulation of store and Raft
#   python    tests/unit and tests/tidy
#   cluster   servers, clients, containers, faults; needs root
#   long      the slowest tests of that sort (tests/long.txt); needs root
# SEED=N: the seed of property tests (1). WORKERS=N: processes of pytest. KEEP_GOING=1: continue after a failed stage.
# KUBECTL=FILE, ETCD=FILE, KUBE_SCHEDULER=FILE: test with these programs.
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh

stages=${*:-lint rust sim python cluster}
for stage in $stages; do
    case $stage in
    quick | lint | rust | sim | python) ;;
    cluster | long) [ "$(id -u)" = 0 ] || fail "the stage $stage needs root" "run as root, or: sh tests/run.sh quick" ;;
    -h | --help) show_help tests/run.sh ;;
    *) usage_error tests/run.sh "unknown stage $stage" ;;
    esac
done

seed=${SEED:-1}
# one target directory and one profile for the wheel, the tests and clippy
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}" PROPTEST_RNG_SEED="$seed" PYTHONHASHSEED="$seed"
cores=$(nproc)
[ "$cores" -le 8 ] || cores=8 # tests/support/clusters.py has ports for 16 processes
CRATES='--workspace --exclude knarr-py --exclude knarr-sim'

use_rust() {
    build_packages
    need_rust
}
use_python() {
    use_rust
    build
    .venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt
    . .venv/bin/activate
}
# Kubernetes' Go modules have golden objects, and the sources that the generated tables are compared with.
use_go() {
    go=$(sh tests/programs/go.sh 2>/dev/null) || { build && go=$(sh tests/programs/go.sh); } # without Go, it is installed into .venv
    PATH=$PATH:$(dirname "$go")
    for module in k8s.io/api@v0.34.2 k8s.io/apimachinery@v0.34.2; do "$go" mod download "$module"; done
}
use_etcd() {
    ETCD=$(sh tests/programs/etcd.sh)
    export ETCD
}

# The limits only end what hangs. pytest then prints a traceback, and cargo has named the test.
cargo_test() { timeout --foreground 3600 cargo test --release --locked -q "$@"; }
pytest() { python -m pytest -p timeout --timeout=900 --hypothesis-seed="$seed" "$@"; }

# A function that is called in a condition does not stop at the first failure, so run_* join commands with &&.

clippy() { cargo clippy --release --locked --workspace --all-targets -q -- -D warnings; }

prepare_lint() {
    use_python
    use_go
    say "compiling for clippy"
    clippy >/dev/null 2>&1 || true # run_lint reports its findings
}
run_lint() {
    cargo fmt --all --check &&
        ruff check -q . &&
        ruff format -q --check . &&
        mypy -p knarr -p tools &&
        lint-imports &&
        python -m tools generate --check &&
        sh python/dashboard-ui/build.sh --check &&
        clippy
}

prepare_rust() {
    use_rust
    use_go
    use_etcd
    install_packages strace=strace kill=procps
    cargo_test $CRATES --no-run
}
run_rust() { cargo_test $CRATES --no-fail-fast; }

prepare_sim() {
    use_rust
    cargo_test -p knarr-sim --no-run
}
run_sim() { cargo_test -p knarr-sim; }

prepare_python() {
    use_python
    use_go
    # Without root, the tests that need these are skipped.
    [ "$(id -u)" != 0 ] || install_packages ip=iproute2 mount=mount systemd-analyze=systemd
}
run_python() { pytest tests/unit tests/tidy -n "${WORKERS:-$((cores + 1))}" --dist loadfile; }

prepare_cluster() {
    node_packages
    docker_packages
    install_packages curl=curl systemd-analyze=systemd faketime=faketime openssl=openssl strace=strace
    use_python
    use_etcd
    KUBECTL=$(sh tests/programs/kubectl.sh)
    KUBE_SCHEDULER=$(sh tests/programs/kube-scheduler.sh)
    export KUBECTL KUBE_SCHEDULER
    for name in victoria-logs fluentforward; do sh tests/programs/get.sh $name >/dev/null; done
    # Without micromamba, the tests of S3 are skipped.
    ! command -v micromamba >/dev/null || sh tests/programs/get.sh weed >/dev/null
}
# These tests mostly wait for other processes.
cluster_tests() {
    pytest tests --ignore tests/unit --ignore tests/tidy --ignore tests/manual -m "$1" -n "${WORKERS:-$((cores * 2))}" --dist loadfile \
        --no-loadscope-reorder --durations=10
}
run_cluster() { cluster_tests 'not long'; }

prepare_long() { prepare_cluster; }
run_long() { cluster_tests long; }

prepare_quick() {
    prepare_python
    cargo_test $CRATES --lib --no-run
}
run_quick() { run_lint && cargo_test $CRATES --lib && run_python; }

start=$(date +%s)
testing=0
failed=
for stage in $stages; do
    say "stage $stage"
    "prepare_$stage"
    begin=$(date +%s)
    if "run_$stage"; then result=passed; else result=FAILED failed="$failed $stage"; fi
    seconds=$(($(date +%s) - begin))
    testing=$((testing + seconds))
    say "stage $stage $result in $seconds s"
    [ -z "$failed" ] || [ -n "${KEEP_GOING:-}" ] || break
done
say "$testing s of tests, $(($(date +%s) - start - testing)) s to install and build"
[ -z "$failed" ] || fail "failed:$failed" "SEED=$seed repeats the same cases of property tests"
