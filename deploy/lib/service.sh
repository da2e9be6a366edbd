# What an upgrade or a removal does to running clusters. Used by install.sh and by the .deb's maintainer scripts.
# PREFIX is the virtual environment of the installation. Nothing here deletes a cluster's data.

has_systemd() { [ -d /run/systemd/system ]; }
reload_units() { ! has_systemd || systemctl daemon-reload; }

# data_directories [PREFIX]: those of the running clusters that were started from PREFIX, or from anywhere
data_directories() {
    grep -lsxzF -e --data-dir /proc/[0-9]*/cmdline | while read -r cmdline; do
        tr '\0' '\n' 2>/dev/null <"$cmdline" | sed -n "1{\\|^${1:-.*}/bin/python|!q}; /^--data-dir\$/{n;p;q}"
    done | sort -u
}

# restart_upgraded PREFIX: restarts the service if it runs. Its pods keep running.
restart_upgraded() {
    if has_systemd && systemctl --quiet is-active knarr.service; then
        systemctl restart knarr.service || echo "warning: knarr did not restart; see journalctl -u knarr" >&2
    else
        data_directories "$1" | while read -r directory; do
            echo "warning: the cluster in $directory runs the old version until you restart it" >&2
        done
    fi
}

# stop_clusters PREFIX: stops servers and pods, because no command will be left to do it
stop_clusters() {
    {
        data_directories "$1"
        # Pods outlive a stopped service. A cluster that runs from another installation is left alone.
        [ ! -e /var/lib/knarr/config.json ] || data_directories | grep -qx /var/lib/knarr || echo /var/lib/knarr
    } | while read -r directory; do
        "$1/bin/knarr" down --data-dir "$directory" </dev/null ||
            echo "warning: pods of the cluster in $directory may still be running" >&2
        echo "The cluster's data stays in $directory." >&2
    done
}
