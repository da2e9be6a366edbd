#!/bin/sh
# Runs the tests, and installs and builds what they need.
# usage: sh tests/run.sh [STAGE ...]      no argument: unit system. .ci/run then runs: lint tidy cluster rust
#   unit      tests/unit
#   system    each system of the README, once for real (tests/system.txt); needs root
#   lint      formatting, lints, types, layers, licences, workflows, the manual's site
#   tidy      tests/tidy: generated files, links, leftovers
#   cluster   the rest of tests/api, chaos, clients, cluster and compatibility; needs root
#   rust      all tests of the crates, some with a real etcd or Kubernetes' device allocator
#   quick     lint, and the fast tests of unit, tidy and rust
#   sim       only the simulation of store and Raft, which `rust` includes
#   long      the slowest cluster tests (tests/long.txt); needs root
# SEED=N: the seed of property tests (1). WORKERS=N: processes of pytest. KEEP_GOING=1: continue after a failed stage.
# UPCOMING="STAGE ...": meanwhile download and compile for these stages, which a later call runs.
# FORK_COMMANDS=0: start a new interpreter for every knarr command and every plan, as `long` does.
# KUBECTL=FILE, ETCD=FILE, KUBE_SCHEDULER=FILE: test with these programs.
set -eu
cd "$(dirname "$0")/.."
. tests/support/lib.sh

stages=${*:-unit system}
left_out=
if [ $# = 0 ] && [ "$(id -u)" != 0 ]; then
    stages=unit
    left_out='without root, the stage system is left out: no test runs real containers, networks, volumes or hosts'
fi
for stage in $stages; do
    case $stage in
    unit | lint | tidy | rust | quick | sim) ;;
    system | cluster | long) [ "$(id -u)" = 0 ] || fail "the stage $stage needs root" "run as root, or: sh tests/run.sh unit" ;;
    -h | --help) show_help tests/run.sh ;;
    *) usage_error tests/run.sh "unknown stage $stage" ;;
    esac
done

seed=${SEED:-1}
# The wheel, the tests and clippy share one target directory and one profile.
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}" PROPTEST_RNG_SEED="$seed" PYTHONHASHSEED="$seed"
# Nothing is measured here, so the Go programs are built quickly. They also collect garbage less often.
export QUICK_BUILD=1 GOGC=400
export FORK_COMMANDS="${FORK_COMMANDS:-1}"
cores=$(nproc)
[ "$cores" -le 7 ] || cores=7 # tests/support/clusters.py has ports for 16 processes
CRATE_TESTS='sh tests/support/crate_tests.sh' # Their compilation is also the run of clippy.
# These modules have the golden objects, and the sources of the generated tables.
kubernetes=$(kubernetes_version)
GO_MODULES="$(printf "k8s.io/%s@v0.${kubernetes#1.} " api apimachinery apiextensions-apiserver kube-aggregator metrics)k8s.io/kubernetes@v$kubernetes"
CLUSTER_PROGRAMS='docker-compose victoria-logs fluentforward'
[ -n "${KUBECTL:-}" ] || CLUSTER_PROGRAMS="kubectl $CLUSTER_PROGRAMS"
has_conda() { command -v micromamba >/dev/null; }
# Without micromamba, the tests of S3 and of a stock kube-scheduler are skipped.
! has_conda || CLUSTER_PROGRAMS="weed prebuilt-kube-scheduler $CLUSTER_PROGRAMS"

# is_among LIST STAGE ...
is_among() {
    list=$1
    shift
    for wanted in "$@"; do
        case " $list " in *" $wanted "*) return 0 ;; esac
    done
    return 1
}
# is_selected STAGE ...: whether this call runs one of them. is_expected: whether this or a later call does.
is_selected() { is_among "$stages" "$@"; }
is_expected() { is_among "$stages ${UPCOMING:-}" "$@"; }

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
    ! is_selected system cluster long || { node_packages && install_packages curl=curl mkfs.ext4=e2fsprogs; }
    if is_selected cluster long; then
        docker_packages
        install_packages crun=crun systemd-analyze=systemd faketime=faketime openssl=openssl pebble=pebble strace=strace \
            wg-quick=wireguard-tools wireguard-go=wireguard-go /usr/lib/postgresql=postgresql
    fi
    ! is_selected rust || install_packages strace=strace kill=procps
    # Without root, the tests that need these are skipped.
    [ "$(id -u)" = 0 ] || return 0
    ! is_selected unit quick || install_packages ip=iproute2 mount=mount systemd-analyze=systemd
    ! is_selected tidy || install_packages node=nodejs
}

get_programs_in_advance() {
    is_expected quick lint tidy cluster long rust || return 0
    go=$(sh tests/programs/go.sh)
    PATH=$PATH:$(dirname "$go")
    programs=
    ! is_expected lint quick || programs='actionlint cargo-deny'
    ! is_expected cluster long || programs="$programs $CLUSTER_PROGRAMS"
    ! is_expected rust || programs="$programs allocator-cases"
    etcd_command=true
    ! is_expected cluster long rust || etcd_command='sh tests/programs/etcd.sh'
    # The Go programs share packages, which are compiled only once if the builds take turns.
    in_advance sh -c ". tests/support/lib.sh; get_programs $programs; $etcd_command"
    ! is_expected quick tidy rust || in_advance "$go" mod download $GO_MODULES
}

# Builds knarr unless deploy/up.sh has, and meanwhile installs everything else.
prepare_all() {
    build_packages
    need_rust
    get_programs_in_advance
    install_system_packages &
    installer=$!
    ! is_selected unit system lint tidy cluster quick long || use_python
    # Python's tests often wait for other processes, so the Rust tests compile meanwhile.
    ! is_expected lint quick rust || in_advance $CRATE_TESTS --no-run
    wait $installer
    ! is_selected quick tidy rust || "$go" mod download $GO_MODULES
}

# pytest WORKERS ARGUMENT ...: the time limit only ends a test that hangs. pytest then prints a traceback.
pytest() {
    workers=${WORKERS:-$1}
    shift
    python -m pytest -p timeout --timeout=900 --hypothesis-seed="$seed" --durations=10 \
        -n "$workers" --dist loadfile --no-loadscope-reorder "$@"
}

# A function that is called in a condition does not stop at the first failure, so run_* join commands with &&.

prepare_lint() { get_programs actionlint cargo-deny; }
lint_python() {
    status=0
    for check in 'ruff check -q .' 'ruff format -q --check .' 'mypy -p knarr -p tools' lint-imports 'mkdocs build'; do
        $check || status=1
    done
    return $status
}
lint_other_languages() {
    cargo fmt --all --check &&
        "$(program_path actionlint)" -shellcheck= -pyflakes= .github/workflows/*.yml &&
        "$(program_path cargo-deny)" --locked check bans licenses sources &&
        sh python/dashboard-ui/build.sh --check &&
        $CRATE_TESTS --no-run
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
    $CRATE_TESTS --no-run
}
run_rust() { $CRATE_TESTS; }

prepare_sim() { $CRATE_TESTS --no-run -p knarr-sim; }
run_sim() { $CRATE_TESTS -p knarr-sim; }

prepare_unit() { :; }
run_unit() { pytest $((cores + 1)) tests/unit; }

prepare_tidy() { :; }
run_tidy() { pytest "$cores" tests/tidy; }

# This stage compiles no program. conda-forge has only an older kubectl, and knarr acts as kubectl under that name.
prepare_system() {
    if has_conda; then
        get_programs docker-compose
        system_kubectl=${KUBECTL:-$(program_path prebuilt-kubectl)}
        system_selection=
    else
        mkdir -p .cache/own
        ln -sf "$PWD/.venv/bin/knarr" .cache/own/kubectl
        system_kubectl=${KUBECTL:-$PWD/.cache/own/kubectl}
        system_selection=--deselect=tests/cluster/examples/test_compose.py
        left_out='without micromamba, the stage system leaves Compose and the real kubectl to the stage cluster'
    fi
}
run_system() (
    export KUBECTL="$system_kubectl"
    files=$(sed -n 's|^[a-z][^:]*|tests/&|; s/::.*//; /^tests/p' tests/system.txt | sort -u)
    without_disk_pressure pytest $((cores * 2)) -m system $system_selection $files
)

prepare_cluster() {
    get_programs $CLUSTER_PROGRAMS
    sh tests/programs/get.sh docker-compose 2.26.1 >/dev/null
    use_etcd
    use_kubectl
    python -c 'from tests.support.ingress import module_proxy; module_proxy()' # downloads the Gateway API's CRDs
}
# cluster_tests WORKERS MARKERS: also collects tests/manual, so that a broken import there fails the stage.
cluster_tests() { without_disk_pressure pytest "$1" -m "$2" tests --ignore tests/unit --ignore tests/tidy; }
run_cluster() {
    markers='not long and not manual'
    ! has_conda || markers="$markers and not system"
    cluster_tests $((cores * 2)) "$markers"
}

prepare_long() { prepare_cluster; }
run_long() (
    export FORK_COMMANDS=0
    cluster_tests $((cores * 2)) long
)

prepare_quick() { prepare_lint; }
run_quick() { run_lint && $CRATE_TESTS --workspace --lib && pytest $((cores + 1)) -m 'not slow' tests/unit tests/tidy; }

start=$(date +%s)
testing=0
failed=
say "preparing the stages: $stages"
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
[ -z "$left_out" ] || say "$left_out"
[ -z "$failed" ] || fail "failed:$failed" "SEED=$seed repeats the same cases of property tests"
