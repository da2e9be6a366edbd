"""Runs every nth of cargo-mutants' changes to the pure crates. Each gets the tests of its own crate.

usage: sh tests/manual.sh mutants [--seed N] [--count N] [CRATE ...]
"""

import argparse
import os
import subprocess
import sys

# The other pure crates take minutes to build or to test without optimization, for each change.
CRATES = [f"knarr-{name}" for name in ("authz", "dns", "pod", "raft", "replica", "store", "stream", "view", "watch")]
MISSED, TIMED_OUT = 2, 3  # exit codes of a run that worked


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("crates", nargs="*", default=CRATES)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=50)
    arguments = parser.parse_args()
    command = [os.environ["CARGO_MUTANTS"], "mutants", *(f"--package={crate}" for crate in arguments.crates)]
    names = subprocess.run([*command, "--list"], capture_output=True, text=True, check=True).stdout.splitlines()
    shards = max(len(names) // arguments.count, 1)
    sample = [f"--shard={arguments.seed % shards}/{shards}", "--sharding=round-robin"]
    # It works in a copy of the tree. Unoptimized code needs a larger stack.
    environment = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
    environment |= {"CARGO_PROFILE_DEV_DEBUG": "0", "RUST_MIN_STACK": str(64 << 20), "PROPTEST_RNG_SEED": "1"}
    flags = ["--gitignore=true", "--output=.cache", "--timeout-multiplier=2", "--caught", "--unviable"]
    code = subprocess.run([*command, *sample, *flags, "--cargo-arg=--tests"], env=environment).returncode
    sys.exit(0 if code in (MISSED, TIMED_OUT) else code)


if __name__ == "__main__":
    main()
