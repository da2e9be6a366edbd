# The snapshot that install.sh saves before an upgrade. It needs messages.sh and service.sh.

# masters_of PREFIX DEFAULT_DIRECTORY: the data directories of the masters that an upgrade of PREFIX concerns
masters_of() {
    {
        data_directories "$1"
        data_directories | grep -qxF "$2" || echo "$2"
    } | while read -r directory; do
        [ ! -d "$directory/store" ] || echo "$directory"
    done
}

# save_snapshots PREFIX DEFAULT_DIRECTORY: saves with the installed release, which is the one that would restore them.
# $snapshots has the files, one on each line.
save_snapshots() {
    snapshots=
    while read -r directory; do
        [ -z "$directory" ] || save_snapshot "$1/bin/knarr" "$directory"
    done <<END
$(masters_of "$1" "$2")
END
}

# save_snapshot PROGRAM DIRECTORY: keeps one snapshot of each release, so that a repeated upgrade loses no way back
save_snapshot() {
    folder=$2/before-upgrade
    release=$("$1" --version </dev/null | grep -o '[0-9][0-9.]*' | head -n1)
    saved=$folder/${release:-unknown}.snapshot
    say "saving a snapshot of the cluster in $2"
    {
        (umask 077 && mkdir -p "$folder") && rm -f "$saved.new" &&
            "$1" snapshot save --data-dir "$2" "$saved.new" </dev/null >/dev/null && mv "$saved.new" "$saved"
    } || fail "no snapshot could be saved, so nothing was installed" \
        "the master must be running; to install without a snapshot, add --no-snapshot"
    snapshots=${snapshots:+$snapshots
}$saved
}

# say_way_back SCRIPT
say_way_back() {
    cat >&2 <<END
Check \`knarr status\`, and upgrade the next host. After the last master, run \`knarr upgrade finish\`.
You can go back without losing a write until the feature level rises: by that command, or after three days.
    knarr down
    sh $1 --no-snapshot PREVIOUS_PACKAGE
    knarr up --detach
END
    [ -z "$snapshots" ] || printf 'After that, the previous release can only restore the snapshot:\n%s\n' "$snapshots" >&2
}
