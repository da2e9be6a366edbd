#!/bin/sh
# Records the responses of Kubernetes' own programs that the suite replays. Read the result with `git diff`.
# usage: sh tests/manual.sh record [PART ...] [-- ARGUMENT ...]      without a part: all of them
#   ownership, tables, verdicts, validation, exchanges, reviews, authorization, audit      of kube-apiserver
#   cel, histories, scheduler                       of the CEL library, the controllers and kube-scheduler
#   manifests, flags, transcripts                   of kubectl
#   kubelet, services                               of kubelet, kube-proxy and CoreDNS; these need root
# The arguments go to the recorder of a single part: `record exchanges -- -k patch`, `record kubelet -- NAME`.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh
script=tests/manual/record/run.sh

with_apiserver() { python -m tools peer --no-controllers "$@"; }
credentials="{server} {cert} {key}"

record_ownership() { with_apiserver python rust/knarr-schema/testdata/record.py $credentials; }
record_tables() { with_apiserver python rust/knarr-schema/testdata/record_tables.py $credentials; }
record_verdicts() {
    with_apiserver python -m tests.peers.differential.record $credentials >.cache/verdicts.json &&
        mv .cache/verdicts.json rust/knarr-kinds/testdata/verdicts.json
}
record_validation() { with_apiserver python -m tests.api.mutations "$@"; }
record_exchanges() { REWRITE=1 python -m tools peer python -m pytest tests/api/test_exchanges.py "$@"; }
record_reviews() { RECORD=1 python -m tools peer python -m pytest tests/api/test_webhooks.py "$@"; }
record_authorization() { python -m tests.api.authorization --record "$@"; }
record_audit() { python -m tests.api.audited; }
record_cel() { go=$(sh tests/programs/go.sh) && "$go" -C rust/knarr-cel/testdata/record run "$@" .; }
record_histories() { python -m tests.peers.oracle.histories --record "$@"; }
record_scheduler() { python -m tests.peers.oracle.scheduler --cases 300 --out rust/knarr-scheduler/testdata/decisions.json "$@"; }
record_manifests() { python -m tests.peers.differential.manifests --record; }
record_flags() { REWRITE=1 python -m pytest tests/unit/kubectl/test_flags.py; }
record_transcripts() { REWRITE=1 python -m pytest tests/clients/test_kubectl_api.py "$@"; }
record_kubelet() { sh tests/manual.sh kubelet --record "$@"; }
record_services() { sh tests/manual.sh services --record "$@"; }

main() {
    case ${1:-} in -h | --help) show_help $script ;; esac
    parts='' failed=''
    while [ $# -gt 0 ] && [ "$1" != -- ]; do
        [ "$(command -v "record_$1")" = "record_$1" ] || usage_error $script "unknown part '$1'"
        parts=${parts:+$parts }$1
        shift
    done
    if [ $# -gt 0 ]; then
        case $parts in '' | *' '*) usage_error $script "arguments need exactly one part" ;; esac
        shift
    fi
    use_python
    use_kubectl
    # Go on after a failure: some recorders also compare, and fail as long as knarr differs.
    for part in ${parts:-$(sed -n 's/^record_\([a-z]*\)().*/\1/p' $script)}; do
        echo "recording $part" >&2
        "record_$part" "$@" || failed="$failed $part"
    done
    [ -z "$failed" ] || fail "these parts failed:$failed" "see their output above"
    exit 0
}

main "$@"
