# What an upgrade or a removal does to running clusters. Used by install.sh and by the .deb's maintainer scripts.
# PREFIX is the virtual environment of the installation. Nothing here deletes a cluster's data.

OLDEST_VERSION=0.6 # as in python/knarr/conventions/old_hosts.py

has_systemd() { [ -d /run/systemd/system ]; }
reload_units() { ! has_systemd || systemctl daemon-reload; }

# data_directories [PREFIX]: those of the running clusters that were started from PREFIX, or from anywhere
data_directories() {
    grep -lsxzF -e --data-dir /proc/[0-9]*/cmdline | while read -r cmdline; do
        tr '\0' '\n' 2>/dev/null <"$cmdline" | sed -n "1{\\|^${1:-.*}/bin/python|!q}; /^--data-dir\$/{n;p;q}"
    done | sort -u
}

# is_older VERSION OTHER
is_older() { [ "$(printf '%s\n' "$1" "$2" | sort -V | head -n1)" != "$2" ]; }

# version_of PROGRAM: empty if the program does not run
version_of() { "$1" --version </dev/null 2>/dev/null | grep -o '[0-9][0-9.]*' | head -n1; }

# refuse_old_hosts PREFIX: fails if a cluster that runs from PREFIX has a host that is too old for this release.
# A stopped host is not checked, because its data opens whatever its age.
refuse_old_hosts() {
    data_directories "$1" | while read -r directory; do
        installed=$(version_of "$1/bin/knarr")
        hosts='this host'
        is_older "${installed:-$OLDEST_VERSION}" $OLDEST_VERSION || hosts=$(old_nodes "$1/bin/knarr" "$directory")
        [ -z "$hosts" ] || fail "the knarr on $hosts is older than $OLDEST_VERSION, so nothing was installed" \
            "upgrade all hosts to $OLDEST_VERSION first, beginning with the masters; \`knarr host remove\` removes a lost one"
    done || exit 1
}

# old_nodes PROGRAM DIRECTORY: on a master, the names of the Nodes for which `is_old_node` in old_hosts.py is true
old_nodes() {
    [ -d "$2/store" ] || return 0
    annotation='.metadata.annotations.knarr\.dev'
    columns="NAME:.metadata.name,AGENT:$annotation/volumes,SETTINGS:$annotation/shared-settings"
    if nodes=$(KUBECONFIG=$2/admin.conf "$1" get nodes --request-timeout=60s --no-headers -o "custom-columns=$columns" </dev/null); then
        echo "$nodes" | awk '$NF == "<none>" && $2 != "<none>" && $2 != "/nowhere" { printf "%s%s", comma, $1; comma = ", " }'
    else # An installation may be what repairs this master.
        echo "warning: the versions of the other hosts could not be checked; all must have $OLDEST_VERSION or later" >&2
    fi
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
