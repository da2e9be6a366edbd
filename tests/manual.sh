#!/bin/sh
# usage: sh tests/manual.sh NAME [ARGUMENT ...]
set -eu
script=$(ls "$(dirname "$0")"/*/"$1"/run.sh)
shift
exec sh "$script" "$@"
