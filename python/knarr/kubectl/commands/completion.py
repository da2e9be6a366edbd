"""kubectl completion: scripts that let a shell complete command lines. knarr.kubectl.completion finds candidates."""

from typing import Final

from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Session

_BASH: Final = r"""# bash completion for NAME. To load it: source <(NAME completion bash)

_NAME_complete() {
    local line=${COMP_LINE:0:COMP_POINT} last=${COMP_WORDS[COMP_CWORD]} words current prefix found word program
    read -ra words <<< "$line"
    [[ $line == *[[:space:]] ]] && words+=("")
    current=${words[${#words[@]}-1]}
    # bash also splits words at these signs, and replaces only what is behind them
    [[ $last == [=:] ]] && last=""
    prefix=${current%"$last"}
    COMPREPLY=()
    program=$(type -P -- "${words[0]}") || program=NAME  # an alias is no program
    found=$("$program" __complete "${words[@]:1}" 2> /dev/null) || return
    while IFS=$'\t' read -r word _; do
        case $word in
            :0) ;;
            :*) compopt +o default 2> /dev/null ;;
            *) COMPREPLY+=("${word#"$prefix"}") ;;
        esac
    done <<< "$found"
    # a format such as jsonpath= goes on
    [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == *= ]] && compopt -o nospace 2> /dev/null
}

# the name that kubectl's manual uses for an alias: complete -o default -F __start_NAME k
__start_NAME() { _NAME_complete; }

complete -o default -F _NAME_complete NAME
"""

_ZSH: Final = r"""#compdef NAME
# zsh completion for NAME. To load it: source <(NAME completion zsh)

_NAME() {
    local line word
    local -a lines candidates
    lines=("${(@f)$(${words[1]} __complete "${(@)words[2,CURRENT]}" 2> /dev/null)}")
    for line in "${(@)lines[1,-2]}"; do
        word=${line%%$'\t'*}
        candidates+=("${word//:/\\:}:${${line#"$word"}#$'\t'}")
    done
    if (( $#candidates )); then
        _describe -t words word candidates
    elif [[ ${lines[-1]} == :0 ]]; then
        _files
    fi
}

if [[ $funcstack[1] == _NAME ]]; then
    _NAME "$@"
else
    compdef _NAME NAME
fi
"""

_FISH: Final = r"""# fish completion for NAME. To load it: NAME completion fish | source

function __NAME_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l found (command $words[1] __complete $words[2..-1] "$current" 2> /dev/null)
    if test (count $found) -gt 1
        string join \n -- $found[1..-2]
    else if test "$found[1]" = ":0"
        __fish_complete_path "$current"
    end
end

complete -c NAME -f -a '(__NAME_complete)'
"""

_POWERSHELL: Final = r"""# PowerShell completion for NAME.
# To load it: NAME completion powershell | Out-String | Invoke-Expression

# For an alias: Register-ArgumentCompleter -Native -CommandName k -ScriptBlock $__NAMECompleterBlock
$__NAMECompleterBlock = {
    param($current, $command, $cursor)
    $words = @($command.CommandElements | Select-Object -Skip 1 |
        Where-Object { $_.Extent.EndOffset -lt $cursor } | ForEach-Object { $_.Extent.Text })
    # Before version 7.3, PowerShell drops an empty argument unless it has quotes of its own.
    $last = if ($current -eq '' -and $PSNativeCommandArgumentPassing -in $null, 'Legacy') { '""' } else { $current }
    $lines = @(& NAME __complete @words $last 2> $null)
    foreach ($line in $lines | Select-Object -SkipLast 1) {
        $word, $about = $line.Split("`t", 2)
        [System.Management.Automation.CompletionResult]::new($word, $word, 'ParameterValue', "$about ")
    }
}

Register-ArgumentCompleter -Native -CommandName NAME -ScriptBlock $__NAMECompleterBlock
"""

_SCRIPTS: Final = {"bash": _BASH, "fish": _FISH, "powershell": _POWERSHELL, "zsh": _ZSH}


def _completion(session: Session, line: Line) -> None:
    if not line.words:
        raise line.usage_error("Shell not specified.")
    if len(line.words) > 1:
        raise line.usage_error("Too many arguments. Expected only the shell type.")
    script = _SCRIPTS.get(line.words[0])
    if script is None:
        raise line.usage_error(f'Unsupported shell type "{line.words[0]}".')
    session.write(script.replace("NAME", session.program))


COMMAND = Command(
    usage="bash | zsh | fish | powershell", help="Print a script that lets a shell complete commands.", run=_completion
)
