#!/bin/sh
# A wrapper of rustc that compiles test binaries with clippy and without optimisation. Cargo's profiles cannot tell them
# from libraries. A separate `cargo clippy` would check every dependency, and each crate twice, before its first lint.
case " $* " in
# These tests check that the deepest documents fit the stack, so they are optimised as for users.
*" --crate-name knarr_value "*" --test "*) exec clippy-driver "$@" ;;
*" --test "* | *" --cfg test "*) exec clippy-driver "$@" -Copt-level=0 -Cdebug-assertions=off ;;
*) exec "$@" ;;
esac
