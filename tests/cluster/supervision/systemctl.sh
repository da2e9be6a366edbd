#!/bin/sh
# Stands in for systemctl in test_systemd.py. It knows one unit, and keeps its state in files of the test's own /run.
cd /run/systemd/system || exit 1
start=$(sed -n 's/^ExecStart=//p' knarr.service)
pid=$(cat pid 2>/dev/null)

stop() {
    [ -z "$pid" ] || kill "$pid" 2>/dev/null
    while [ -n "$pid" ] && [ -e "/proc/$pid/exe" ]; do sleep 0.02; done
    rm -f pid
}

case "$*" in
"show "*=ExecStart*) echo "{ path=${start%% *} ; argv[]=$start ; ignore_errors=no }" ;;
"show "*"=MainPID knarr.service") echo "${pid:-0}" ;;
"show "*=MainPID*) echo 0 ;;
"show "*=UnitFileState*) if [ -e enabled ]; then echo enabled; else echo disabled; fi ;;
"enable knarr.service") touch enabled ;;
"disable knarr.service") rm enabled ;;
"stop knarr.service") stop ;;
"restart knarr.service")
    stop
    $start >>/run/journal 2>&1 &
    echo $! >pid
    ;;
is-system-running) if [ -e stopping ]; then echo stopping && exit 1; else echo running; fi ;;
*) echo "unknown command: $*" >&2 && exit 1 ;;
esac
