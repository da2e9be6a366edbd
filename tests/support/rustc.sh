#!/bin/sh
# A wrapper of rustc that compiles test binaries without optimisation. Cargo's profiles cannot tell them from libraries.
case " $* " in
*" --crate-name knarr_value "*) exec "$@" ;; # Its tests check that the deepest documents fit the stack, as compiled for users.
*" --test "*) exec "$@" -Copt-level=0 -Cdebug-assertions=off ;;
*) exec "$@" ;;
esac
