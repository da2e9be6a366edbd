#!/bin/sh
# A wrapper of rustc that compiles test binaries without optimisation. Cargo's profiles cannot tell them from libraries.
case " $* " in
*" --test "*) exec "$@" -Copt-level=0 -Cdebug-assertions=off ;;
*) exec "$@" ;;
esac
