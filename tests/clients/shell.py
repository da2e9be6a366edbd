"""Plays shell transcripts. Each input is a command for `sh` that calls `kubectl`. The expected output contains both
streams, and the exit code if it is not 0.

The commands of a file share a folder and a namespace, which is the current one and available as $ns. `eventually
COMMAND` repeats a command until it succeeds. `watching LINES CHANGE COMMAND` prints the first lines of a watch.
"""

import os
import re
import shutil
import subprocess

from tests.support.clusters import COMMAND_SECONDS, KNARR, KUBECTL
from tests.support.forked_commands import knarr_for_scripts
from tests.support.targets import Target

EVENTUALLY = """#!/bin/sh
# repeats a command until it succeeds, and shows only its last output
end=$(($(date +%s) + 120)) tenths=1
while [ "$(date +%s)" -lt $end ]; do
    if out=$("$@" 2>&1); then [ -z "$out" ] || printf '%s\\n' "$out"; exit 0; fi
    sleep 0.$tenths
    [ $tenths = 8 ] || tenths=$((tenths * 2))
done
printf '%s\\n' "$out"
exit 1
"""
WATCHING = """#!/bin/sh
# Nothing tells when a watch has begun, so the change is repeated until the watch has printed enough.
lines=$1 change=$2
shift 2
: >watched
"$@" >>watched &
eventually sh -c "$change >/dev/null; test \\$(wc -l <watched) -ge $lines"
kill $!
head -n "$lines" watched
"""

RECONCILED = re.compile(
    r"\b(all|events|po|pods?|rs|rc|deploy|deployments|sts|ds|jobs?|cj|cronjob|svc|endpoints|endpointslices?"
    r"|pdb|hpa|pvc?|quota|nodes?|crd|servicecidr)\b"
)


def awaits_controllers(command: str) -> bool:
    """Whether a command only reads what controllers and agents write some time after an earlier command."""
    verbs = set(re.findall(r"kubectl (\S+)", command))
    return verbs <= {"get", "describe", "events"} and RECONCILED.search(command) is not None


class Shell:
    def __init__(self, target: Target, namespace: str, kubectl: str = KUBECTL) -> None:
        self.folder = target.folder / namespace
        commands = self.folder / "bin"
        commands.mkdir(parents=True)
        real = shutil.which(kubectl)
        assert real, f"no kubectl at {kubectl}"
        (commands / "kubectl").symlink_to(knarr_for_scripts() if real == str(KNARR) else real)
        kustomize = f'#!/bin/sh\nshift\nexec {shutil.which(KUBECTL)} kustomize "$@"\n'  # kubectl has it built in
        for name, script in (("eventually", EVENTUALLY), ("watching", WATCHING), ("kustomize", kustomize)):
            (commands / name).write_text(script)
            (commands / name).chmod(0o755)
        kubeconfig = self.folder / "kubeconfig"
        shutil.copy(target.kubeconfig, kubeconfig)
        self.work = self.folder / "work"
        self.work.mkdir()
        self.environment = os.environ | {
            "KUBECONFIG": str(kubeconfig),
            "HOME": str(target.folder / "home"),
            "PATH": f"{commands}:{os.environ['PATH']}",
            "TMPDIR": "/tmp",  # Transcripts mask the temporary files there.
            "ns": namespace,
            "url": target.url,
        }
        self.ask(f"kubectl config set-context --current --namespace={namespace}")

    def ask(self, command: str) -> str:
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=self.work,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=COMMAND_SECONDS,
            check=False,
        )
        out = done.stdout.decode(errors="replace").rstrip("\n").replace(str(self.work), "WORK")
        return out if done.returncode == 0 else f"{out}\n[exit {done.returncode}]".lstrip("\n")
