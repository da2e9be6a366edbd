#!/bin/sh
# Fails if the Go module proxy has a newer Traefik than the one that `knarr ingress enable` installs.
# A newer minor release counts too, because it ends the active support of the one before.
# usage: sh tests/programs/check_traefik.sh
set -eu
cd "$(dirname "$0")/../.."
. deploy/lib.sh

settings=python/knarr/ingress/settings.py
ours=$(sed -n 's/^IMAGE.*:\(v.*\)"$/\1/p' $settings)
listed=$("$(sh tests/programs/go.sh)" list -m -versions github.com/traefik/traefik/v3)
releases=$(echo "$listed" | tr ' ' '\n' | grep -E '^v3\.[0-9]+\.[0-9]+$' | sort -V)
patch=$(echo "$releases" | grep -F "${ours%.*}." | tail -n1)
newest=$(echo "$releases" | tail -n1)
hint="read its migration notes, change IMAGE in $settings, and run the tests ingress and gateway of tests/manual.sh"

[ "$patch" = "$ours" ] || fail "knarr installs Traefik $ours, but the newest patch is ${patch:-unknown}" "$hint"
[ "$newest" = "$ours" ] || fail "knarr installs Traefik $ours, but $newest has been released" "$hint"
say "Traefik $ours is the newest release"
