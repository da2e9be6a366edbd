# Progress, errors and help, in the form that knarr's own commands use.

say() { if [ -t 2 ]; then printf '\033[1m==>\033[0m %s\n' "$*"; else printf '==> %s\n' "$*"; fi >&2; }
fail() { printf 'error: %s\n' "$1" >&2; [ -z "${2:-}" ] || printf 'hint: %s\n' "$2" >&2; exit 1; }

# show_help SCRIPT: prints the comment at its top, and exits
show_help() { sed -n '/^#/!q; s/^# //p' "$1"; exit 0; }

# usage_error SCRIPT MESSAGE
usage_error() { printf 'error: %s\nhint: see sh %s --help\n' "$2" "$1" >&2; exit 2; }

# no_arguments SCRIPT "$@": rejects every argument but --help
no_arguments() {
    [ $# -gt 1 ] || return 0
    case $2 in -h | --help) show_help "$1" ;; esac
    usage_error "$1" "$1 takes no arguments: $2"
}
