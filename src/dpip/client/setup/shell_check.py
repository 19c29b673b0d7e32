"""Builds dpip-check.sh, with which each new shell checks that the node is running.

After `dpip setup`, pip and uv send their requests to the node, and fail without it. The script has
to work even after dpip was uninstalled, so it is written for sh. `shell_files.py` has the line that
runs it (docs/design.md#new-shells). There are four cases:

    the node runs                          nothing happens, and no Python is started
    the node is missing or suspended       it is started; the shell waits only a few seconds
    dpip is gone, and had no rules         uv stops using the node, and a message says so
    dpip is gone, and may have had rules   the tools keep failing; a message says how to undo that

The script exits with 0 only if it has seen the user's own node. Otherwise the calling shell turns
the tools' indexes off, because another account can listen on the node's port. With the argument
`release-uv`, it exits with 0 only in the third case, and the shell then clears uv's variables.
*Rules* are what the node enforces, such as blocked packages and private names. So a script that is
missing or fails lets no tool bypass a rule.

The script also says what pip and uv cannot: that the node's proxy or certificate file is gone, and
that a member of a team has to sign in again.

This module only produces and edits the script's text. It opens no file.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.pip.variables import is_network_variable, network_variables

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.home import Home

_EXPORT = "export "
_VALUE = r"""((?:'[^']*'|"'"|[^\s'"])*)\n"""
"""A value as `shlex.quote` writes it, and the end of its line. It may span several lines."""
_ASSIGNMENT = re.compile(rf"^export (\w+)={_VALUE}", re.MULTILINE)
_HOME_ASSIGNMENT = re.compile(f"^dpip_home={_VALUE}", re.MULTILINE)
_FIRST_LINES = """\
shell_proxies="$HTTPS_PROXY $https_proxy $HTTP_PROXY $http_proxy $ALL_PROXY $all_proxy $PIP_PROXY"
"""
"""What has to come before the exports for the node, which replace the shell's own variables."""
_SCRIPT = r"""
say() { printf 'dpip: %s\n' "$@" >&2; }

# A login bash runs this twice, from .profile and from .bashrc, but should show a note once. So the
# file $last_shell records the calling shell: its PID and start time, and then " late" if it has
# waited for the node in vain. Succeeds if the record is this shell followed by $1, and sets $shell.
has_seen_note() {
    shell="$PPID $(cut -d ' ' -f 22 "/proc/$PPID/stat" 2> /dev/null)"
    test "$(cat "$last_shell" 2> /dev/null)" = "$shell$1"
}

mute_if_second_run() {
    if has_seen_note; then
        say() { :; }
    fi
    echo "$shell" 2> /dev/null > "$last_shell"
}

# Succeeds if the calling shell has the proxy at $1, which its startup files may set only later.
shell_has_proxy() {
    case "$shell_proxies " in
        *"$1"[/\ ]*) return 0;;
    esac
    eval "cat $startup_files" 2> /dev/null |
        grep -iE '^(export +|set +-[a-z]+ +)?[a-z]*_proxy[= ]' | grep -qF -e "$1"
}

# Succeeds if the node has an obstacle that the calling shell has not, and sets $obstacle.
has_obstacle() {
    test -f "$network_mark" || return
    { read -r obstacle; read -r proxy; } 2> /dev/null < "$network_mark"
    test -n "$obstacle" && { test -z "$proxy" || ! shell_has_proxy "$proxy"; }
}

show_notes() {
    set --
    has_obstacle && set -- "$obstacle"
    # Without a terminal nobody would read this note, and it would only fill logs.
    test -e "$renewal_refused_mark" && test -t 2 && set -- "$@" \
        "Your access to the team cannot be renewed. To sign in again, run \`dpip join\`." \
        "Once it has ended, pip and uv get no new blocks and no new private releases."
    test $# -gt 0 || return
    mute_if_second_run
    say "$@"
}

can_run() { "$python" -P -m dpip --version > /dev/null 2>&1; }

is_installed() {
    # The shell may have opened in a clone, from which a relative PYTHONPATH would import code.
    cd / || return 0
    # Variables for another Python can break dpip's own, which would then seem to be uninstalled.
    can_run || { unset PYTHONHOME PYTHONPATH; can_run; }
}

# Says why, and exits with the code on which the calling shell turns the tools' indexes off.
turn_off() {
    say "$1" "Package indexes are off in this shell, so that no other program answers for it." \
        "Once the node runs, open a new shell, or run \`$reload\`."
    exit 1
}

# Exits with 0, unless $record shows that the node has left the port that the tools know.
accept_node() {
    case $record in
        '' | *":$port\""*) show_notes; exit 0;;
    esac
    mute_if_second_run
    turn_off "The node does not listen on port $port. Run \`dpip node restart\`, or \`dpip setup\`."
}

# Prints the IDs of the users who listen on the port. In these tables, the state 0A means that.
listeners() {
    cat /proc/net/tcp /proc/net/tcp6 2> /dev/null |
        awk -v port="$(printf ':%04X$' "$port")" '$2 ~ port && $4 == "0A" { print $8 }' | sort -u
}

# Succeeds if the node's process exists. Sets $record, $pid, and $state (T means suspended).
node_runs() {
    test -f "$node_record" && read -r record < "$node_record" || return 1
    pid=${record#*'"pid": '}; pid=${pid%%,*}
    kill -0 "$pid" 2> /dev/null || return 1
    test -r "/proc/$pid/stat" || return 0
    # After a reboot, another process may have this PID, so compare the start times too.
    started=${record#*'"started": "'}; started=${started%%'"'*}
    read -r stat < "/proc/$pid/stat"
    set -- ${stat##*') '}
    state=$1
    test "$state" != Z && test "${20}" = "$started"
}

# Tries to start the node, and sets $outcome.
start_node() {
    if ! is_installed; then
        outcome=uninstalled
    elif "$python" -P -m dpip node start --for-shell --home "$dpip_home" 2>&1 > /dev/null; then
        outcome=started
    else
        outcome=failed
    fi
}

# Runs start_node in the background. Prints its messages, and then "= " with its outcome or, after
# $seconds, "= late". A late start keeps running, so it must not inherit the terminal or a pipe of
# the calling shell.
start_and_report() {
    sleep "$seconds" > /dev/null &
    timer=$!
    {
        start_node
        printf '\n= %s\n' "$outcome" && kill "$timer"
    } &
    wait "$timer" && printf '\n= late\n'
}

# Shows those messages except the ones on progress, and prints the outcome as soon as there is one.
read_outcome() {
    while IFS= read -r line; do
        case $line in
            '= '*) echo "${line#= }"; return;;
            '' | *', please wait') ;;
            *) printf '%s\n' "$line" >&2;;
        esac
    done
}

has_no_rules() {
    # A home that was deleted has taken its rules with it, but not those of its team.
    test -z "$team" || return 1
    test -e "$dpip_home" || return 0
    # Editing $config or $mirror_config can add rules, and leaves the mark in place.
    test -f "$no_rules_mark" && ! test "$config" -nt "$no_rules_mark" && ! test -e "$mirror_config"
}

remove_proxy_key() {
    # No variable overrides the key that `dpip setup --uv file` has written.
    key='^proxy-index = \[{name = "dpip-.*'
    grep -qs "$key" "$uv_toml" && cp -p "$uv_toml" "$uv_toml.$$" &&
        sed "s/$key//" "$uv_toml" > "$uv_toml.$$" && mv "$uv_toml.$$" "$uv_toml"
}

if test "$1" = release-uv; then
    # $_DPIP_OFF says that the shell has found no node. After a late start, Python may hang again.
    test -n "$_DPIP_OFF" && test -O "$0" && has_no_rules &&
        ! has_seen_note ' late' && ! is_installed
    exit
fi

# Other users can neither start the node nor see its rules. Only Linux shows them who has the port.
if ! test -O "$0"; then
    test -r /proc/net/tcp && test "$(listeners)" != "$owner" || exit 0
    turn_off "The node of this machine does not listen on port $port. Tell its administrator."
fi

state=
if test -x "$python" && test -f "$module" && node_runs && test "$state" != T; then
    accept_node
fi

# A login bash has waited once already.
has_seen_note ' late' && exit 1
outcome=$({ exec < /dev/null 2> /dev/null; start_and_report; } | read_outcome)
if test "$outcome" = started; then
    # In a home that several machines share, $node_record may be that of another machine.
    node_runs || record=
    accept_node
elif test "$outcome" = late; then
    echo "$shell late" 2> /dev/null > "$last_shell"
    turn_off "The node is not ready yet. If that lasts, run \`dpip doctor\`."
elif test "$outcome" != uninstalled; then
    mute_if_second_run
    turn_off "The node has not started."
fi

mute_if_second_run
if has_no_rules; then
    remove_proxy_key
    say "dpip was uninstalled, but pip is still set up to use its node. uv works without it."
else
    say "dpip was uninstalled. pip and uv fail without its node, rather than bypass your rules."
fi
say "If you have only removed dpip's Python, install dpip again: $afterwards." \
    "To undo the set-up, install dpip again and run \`$undo\`." \
    "Without the node, install it in its clone with" \
    "\`UV_OFFLINE=0 UV_PROXY_INDEX= uv tool install --no-config .\`. Or undo the set-up by hand:" \
    "  in $files and your shell's startup files," \
    "  delete the lines that are marked as added by \`dpip setup\`," \
    "  and restore your own lines that are marked as replaced;" \
    "  then delete $scripts, and log in again."
node_runs && say "The node is still running. To stop it, run \`kill $pid\`."
exit 1
"""
"""The script, above which `ShellCheck.lines` writes its variables. Its main part begins at
`release-uv`, after the functions.

`$node_record` is a line of JSON with the ID and the start time of the node's process. The script
compares it with /proc/PID/stat, where the start time is field 22, or `${20}` after the process's
name. The field after the name is the state: Z for a process that has ended, and T for a suspended
one.

Three files in the home tell the script what it cannot ask dpip:
`$no_rules_mark` exists while there are no rules, `$renewal_refused_mark` when the member's access
to the team could not be renewed, and `$network_mark` while the node's proxy or certificate file
fails (`node/health/network_settings.py`).
"""


class ShellCheck(NamedTuple):
    """The facts about a `dpip setup` that are written at the top of the script, as variables."""

    home: Home
    python: str
    module: Path
    """A file of dpip, which is gone after an uninstall."""
    variables: Mapping[str, str]
    """The variables that the node needs to reach its index, such as HTTPS_PROXY.

    The script has its own copy, because the user's startup files may set them only after the check.
    """
    is_member: bool
    """Whether the user has joined a team, whose rules then apply."""
    uv_toml: Path
    files: Sequence[Path]
    """The configuration files of the tools."""
    scripts: Sequence[Path]
    """This script, and the one that runs it."""
    last_shell: Path
    """Where the script records the ID and start time of the shell that has last shown its note."""
    seconds: int
    """How long a shell waits for the node to start."""
    port: int
    """The port that the tools' settings name."""
    owner: int
    """The ID of the user whose node it is."""
    reload: str
    """The command with which an open shell runs the check again."""
    has_uv_key: bool = False
    """Whether uv is set up in uv.toml alone, from which the script may remove that."""
    startup_files: Sequence[Path] = ()
    """The files of shells that run the check, such as ~/.bashrc."""

    def lines(self) -> list[str]:
        """Return the lines of the script."""
        values = {
            "python": self.python,
            "module": self.module,
            "dpip_home": self.home.shared.root,
            "node_record": self.home.node_record,
            "no_rules_mark": self.home.no_rules_mark,
            "renewal_refused_mark": self.home.renewal_refused_mark,
            "network_mark": self.home.network_mark,
            "startup_files": shlex.join(map(str, self.startup_files)),
            "config": self.home.config,
            "mirror_config": self.home.mirror_config,
            "team": "yes" if self.is_member else "",
            "undo": "dpip leave; dpip setup --undo" if self.is_member else "dpip setup --undo",
            "afterwards": "then run `dpip setup --uv file`"
            if self.has_uv_key
            else "nothing else is needed",
            "uv_toml": self.uv_toml,
            "files": " and ".join(map(str, self.files)),
            "scripts": " and ".join(map(str, [*self.scripts, self.last_shell])),
            "last_shell": self.last_shell,
            "seconds": self.seconds,
            "port": self.port,
            "owner": self.owner,
            "reload": self.reload,
        }
        for name, text in self.variables.items():
            if _is_variable_name(name):
                values[_EXPORT + name] = text
        head = "".join(f"{name}={shlex.quote(str(value))}\n" for name, value in values.items())
        return (_FIRST_LINES + head + _SCRIPT).removesuffix("\n").split("\n")


def is_for_member(lines: Sequence[str], home: Home) -> bool:
    """Return whether a check script was written for this home while it was a team member."""
    return starts_node_of(lines, home) and "team=yes" in lines


def starts_node_of(lines: Sequence[str], home: Home) -> bool:
    """Return whether the lines of a check script start the node of this home."""
    return home_in(lines) == home.shared.root


def home_in(lines: Sequence[str]) -> Path | None:
    """Return the data directory that the lines of a check script name; None if they name none."""
    match = _HOME_ASSIGNMENT.search("\n".join(lines))
    return Path("".join(shlex.split(match[1]))) if match else None


def exported_in(lines: Sequence[str]) -> dict[str, str]:
    """Return the variables that the lines of a check script export for the node."""
    assignments = _ASSIGNMENT.findall("\n".join(lines) + "\n")
    return {name: "".join(shlex.split(quoted)) for name, quoted in assignments}


def with_network_variables(lines: Sequence[str], variables: Mapping[str, str]) -> list[str]:
    """Return the lines of a script with other network variables, such as HTTPS_PROXY."""
    if network_variables(exported_in(lines)) == variables:
        return list(lines)
    script = "\n".join(lines) + "\n"
    # Remove the old exports of those variables, and put the new exports as early as possible.
    first = _FIRST_LINES if script.startswith(_FIRST_LINES) else ""
    rest = _ASSIGNMENT.sub(_unless_network_variable, script.removeprefix(first))
    exports = [f"{_EXPORT}{name}={shlex.quote(value)}\n" for name, value in variables.items()]
    return "".join([first, *exports, rest]).removesuffix("\n").split("\n")


def _unless_network_variable(assignment: re.Match[str]) -> str:
    name = assignment[1]
    return "" if is_network_variable(name) else assignment[0]


def _is_variable_name(text: str) -> bool:
    return text.isascii() and text.isidentifier()
