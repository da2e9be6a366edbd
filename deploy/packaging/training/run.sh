#!/bin/sh
# The load from which the compiler learns what is frequent: two masters on loopback, with hollow nodes.
# usage: sh deploy/packaging/training/run.sh KNARR DIRECTORY
set -eu
knarr=$1 python=$(dirname "$1")/python first=$2/first second=$2/second here=$(dirname "$0")
# A process writes its counts when it ends.
trap 'for each in "$second" "$first"; do [ ! -d "$each" ] || "$knarr" down --purge --yes --data-dir "$each" || :; done' EXIT
trap 'exit 130' INT TERM HUP

# load ARGUMENT ...: a core that counts is slow, so it may miss the service levels. Any other failure ends the script.
load() {
    result=$("$knarr" load "$@" -o json) || [ -n "$result" ]
    printf %s "$result" | "$python" -c 'import json, sys; sys.exit(json.load(sys.stdin)["stopped"] or 0)'
}

joining=$("$knarr" init --data-dir "$first" --config=/dev/null --runtime hollow --node-name first --node-ip 127.81.0.1 --port 7543 \
    --node-cidr-mask-size 26 -o json |
    "$python" -c 'import json, sys; print("--server {server} --ca-hash {ca_hash} --token {master_token}".format_map(json.load(sys.stdin)))')
export KUBECONFIG="$first/admin.conf"
"$knarr" apply -f "$here/crd.yaml"
"$knarr" wait --for condition=Established --timeout 60s crd/queues.training.knarr.dev
load "$here/objects.yaml"
load rollout --nodes 50 --count 40
load watch-storm --duration 5
load list-storm --duration 5
# shellcheck disable=SC2086 # several arguments
"$knarr" join --master $joining --data-dir "$second" --config=/dev/null --runtime hollow --node-name second --node-ip 127.81.0.2 --port 7546
load churn --nodes 300 --profile agent --rate 30 --duration 20
