#!/bin/sh
# Runs the tests, and installs and builds what they need.
# usage: sh tests/run.sh [STAGE ...]      no argument: lint python cluster rust
#   quick     lint, and the fast unit tests of Rust and Python
#   lint      formatting, lints, types, layers, licences, workflows, generated files, the manual's site
#   python    tests/unit and tests/tidy
#   cluster   tests/api, chaos, clients, cluster and compatibility; needs root
#   rust      all tests of the crates, some with a real etcd or Kubernetes' device allocator
#   sim       only the simulation of store and Raft, which `rust` includes
#   long      the slowest cluster tests (tests/long.txt); needs root
# SEED=N: the seed of property tests (1). WORKERS=N: processes of pytest. KEEP_GOING=1: continue after a failed stage.
# FORK_COMMANDS=0: start a new interpreter for every knarr command and every plan, as `long` does.
# KUBECTL=FILE, ETCD=FILE, KUBE_SCHEDULER=FILE: test with these programs.
set -eu
cd "$(dirname "$0")/.."
. tests/support/lib.sh

stages=${*:-lint python cluster rust}
for stage in $stages; do
    case $stage in
    quick | lint | rust | sim | python) ;;
    cluster | long) [ "$(id -u)" = 0 ] || fail "the stage $stage needs root" "run as root, or: sh tests/run.sh quick" ;;
    -h | --help) show_help tests/run.sh ;;
    *) usage_error tests/run.sh "unknown stage $stage" ;;
    esac
done

seed=${SEED:-1}
# The wheel, the tests and clippy share one target directory and one profile.
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}" PROPTEST_RNG_SEED="$seed" PYTHONHASHSEED="$seed"
# Nothing is measured here, so the Go programs are built quickly. They also collect garbage less often.
export QUICK_BUILD=1 GOGC=400
cores=$(nproc)
[ "$cores" -le 7 ] || cores=7 # tests/support/clusters.py has ports for 16 processes
CARGO_TEST='cargo test --config build.rustc-wrapper="tests/support/rustc.sh" --release --locked -q'
CRATES=--workspace # knarr-py has no tests, but without its features cargo would build much of the core again.
CLIPPY='cargo clippy --release --locked --workspace --all-targets -q -- -D warnings'
# These modules have the golden objects, and the sources of the generated tables.
kubernetes=$(kubernetes_version)
GO_MODULES="$(printf "k8s.io/%s@v0.${kubernetes#1.} " api apimachinery apiextensions-apiserver kube-aggregator metrics)k8s.io/kubernetes@v$kubernetes"
CLUSTER_PROGRAMS='docker-compose victoria-logs fluentforward'
[ -n "${KUBECTL:-}" ] || CLUSTER_PROGRAMS="kubectl $CLUSTER_PROGRAMS"
# Without micromamba, the tests of S3 and of a stock kube-scheduler are skipped.
! command -v micromamba >/dev/null || CLUSTER_PROGRAMS="weed prebuilt-kube-scheduler $CLUSTER_PROGRAMS"

# is_selected STAGE ...: whether one of them will run
is_selected() {
    for wanted in "$@"; do
        case " $stages " in *" $wanted "*) return 0 ;; esac
    done
    return 1
}

# in_advance COMMAND ...: starts a download or build for a later stage, at the lowest priority. The stage repeats the command,
# which then waits for this one's lock and reports any error. timeout passes a signal on to the command's children.
in_advance() { timeout 4h nice -n 19 "$@" >/dev/null 2>&1 & }
stop_jobs() {
    jobs >/dev/null # the shell now forgets those that have ended
    job_list=$(mktemp)
    jobs -p >"$job_list" # dash lists no jobs in a pipe
    while read -r job; do kill "$job" 2>/dev/null || true; done <"$job_list"
    rm "$job_list"
}
trap stop_jobs EXIT
trap 'exit 130' INT TERM HUP

install_system_packages() {
    if is_selected cluster long; then
        node_packages
        docker_packages
        install_packages crun=crun curl=curl systemd-analyze=systemd faketime=faketime openssl=openssl pebble=pebble strace=strace
        install_packages wg-quick=wireguard-tools wireguard-go=wireguard-go mkfs.ext4=e2fsprogs
        install_packages /usr/lib/postgresql=postgresql
    fi
    ! is_selected rust || install_packages strace=strace kill=procps
    # Without root, the tests that need these are skipped.
    ! is_selected python quick || [ "$(id -u)" != 0 ] || install_packages ip=iproute2 mount=mount node=nodejs systemd-analyze=systemd
}

# Builds knarr, and meanwhile installs everything else.
prepare_all() {
    build_packages
    need_rust
    is_selected quick lint python cluster long rust || return 0
    go=$(sh tests/programs/go.sh)
    PATH=$PATH:$(dirname "$go")
    programs=
    ! is_selected lint quick || programs='actionlint cargo-deny'
    ! is_selected cluster long || programs="$programs $CLUSTER_PROGRAMS"
    ! is_selected rust || programs="$programs allocator-cases"
    etcd_command=true
    ! is_selected cluster long rust || etcd_command='sh tests/programs/etcd.sh'
    # The Go programs share packages, which are compiled only once if the builds take turns.
    in_advance sh -c ". tests/support/lib.sh; get_programs $programs; $etcd_command"
    ! is_selected quick lint python rust || in_advance "$go" mod download $GO_MODULES
    install_system_packages &
    installer=$!
    if is_selected quick lint python cluster long; then
        build
        export VIRTUAL_ENV="$PWD/.venv" # PyO3's build script looks for Python there
        ! is_selected lint quick || in_advance $CLIPPY
        use_python
    fi
    wait $installer
    ! is_selected quick lint python rust || "$go" mod download $GO_MODULES
}

cargo_test() { $CARGO_TEST "$@" --no-run --message-format=json-render-diagnostics | sh tests/support/crate_tests.sh; }
# The time limit only ends a test that hangs. pytest then prints a traceback.
pytest() {
    python -m pytest -p timeout --timeout=900 --hypothesis-seed="$seed" --dist loadfile --no-loadscope-reorder --durations=10 "$@"
}
# Python's tests often wait for other processes, so the Rust tests compile meanwhile.
compile_in_advance() { ! is_selected rust || in_advance $CARGO_TEST $CRATES --tests --no-run; }

# A function that is called in a condition does not stop at the first failure, so run_* join commands with &&.

prepare_lint() {
    # On a fresh clone, each process of pytest would otherwise compile all test files at the same time.
    ! is_selected python || in_advance python -m pytest --collect-only
    get_programs actionlint cargo-deny
}
lint_python() {
    ruff check -q . &&
        ruff format -q --check . &&
        mypy -p knarr -p tools &&
        lint-imports &&
        mkdocs build &&
        { is_selected python || python -m tools generate --check; } # tests/tidy makes the same check
}
lint_other_languages() {
    cargo fmt --all --check &&
        "$(program_path actionlint)" -shellcheck= -pyflakes= .github/workflows/*.yml &&
        "$(program_path cargo-deny)" --locked check bans licenses sources &&
        sh python/dashboard-ui/build.sh --check &&
        $CLIPPY
}
run_lint() {
    lint_python &
    python_linter=$!
    lint_other_languages
    other_status=$?
    wait $python_linter && [ $other_status = 0 ]
}

prepare_rust() {
    get_programs allocator-cases
    use_etcd
    $CARGO_TEST $CRATES --tests --no-run
}
run_rust() { cargo_test $CRATES --tests; }

prepare_sim() { $CARGO_TEST -p knarr-sim --no-run; }
run_sim() { cargo_test -p knarr-sim; }

prepare_python() { compile_in_advance; }
run_python() (
    export FORK_COMMANDS="${FORK_COMMANDS:-1}"
    pytest tests/unit tests/tidy -n "${WORKERS:-$((cores + 1))}" "$@"
)

prepare_cluster() {
    compile_in_advance
    get_programs $CLUSTER_PROGRAMS
    sh tests/programs/get.sh docker-compose 2.26.1 >/dev/null
    use_etcd
    use_kubectl
    python -c 'from tests.support.ingress import module_proxy; module_proxy()' # downloads the Gateway API's CRDs
}
# cluster_tests MARKERS WORKERS: also collects tests/manual, so that a broken import there fails the stage.
cluster_tests() { without_disk_pressure pytest tests --ignore tests/unit --ignore tests/tidy -m "$1" -n "${WORKERS:-$2}"; }
run_cluster() (
    export FORK_COMMANDS="${FORK_COMMANDS:-1}"
    cluster_tests 'not long and not manual' $((cores * 2 + 1))
)

prepare_long() { prepare_cluster; }
run_long() { cluster_tests long $((cores * 2)); }

prepare_quick() {
    prepare_lint
    $CARGO_TEST $CRATES --lib --no-run
}
run_quick() { run_lint && cargo_test $CRATES --lib && run_python -m 'not slow'; }

start=$(date +%s)
testing=0
failed=
prepare_all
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
