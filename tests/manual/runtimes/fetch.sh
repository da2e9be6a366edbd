# Sourced from the repository's root. fetch_runtimes unpacks containerd 2, Docker and buildx from Debian sid into $runtimes.
runtimes=$PWD/.cache/runtimes

# apt-get with its own sources, lists and cache, so that the machine never sees sid
private_apt() {
    apt-get -qq -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists" \
        -o Dir::Cache="$PWD" -o Acquire::Languages=none -o APT::Sandbox::User=root "$@"
}

fetch_runtimes() (
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n1)
    [ -n "$mirror" ] || fail "apt knows no Debian mirror" "run this on Debian, after apt-get update"
    say "downloading containerd and Docker from Debian sid"
    rm -rf "$runtimes.new"
    mkdir -p "$runtimes.new/lists/partial"
    cd "$runtimes.new"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >sources.list
    private_apt update
    private_apt download containerd docker.io docker-cli docker-buildx
    for package in *.deb; do dpkg -x "$package" root; done
    rm -rf "$runtimes"
    mv root "$runtimes"
    rm -rf "$runtimes.new"
)
