"""The shell functions that carry out a script of `raftctl setup`.

`main` calls the script's `steps` twice. In the first pass, each step only reports what would
prevent it. In the second, each step adds what is missing.
"""

from __future__ import annotations

from raftd.ha.provision.script.needs import PATH

RUNTIME = (
    f"PATH={PATH}\n"
    r"""export PATH
newline='
'
problems='' changes=0 node='' is_checking=yes must_reload='' force=''
unit='' state='' lacks_files='' written=0 triggers=''

say() { printf '%s\n' "$*" | LC_ALL=C tr '\000-\011\013-\037\177' '?'; }
problem() { problems="$problems$newline  - $*"; }
ask() { raftctl setup --query -- "$@"; }
is_enabled() { [ "$(systemctl is-enabled -- "$1" 2>/dev/null)" = enabled ]; }
changed() { changes=$((changes + 1)); say "$*"; }

fail() {
    say "setup: $*. Correct the problem, and run the script again." >&2
    exit 1
}

reload() {
    [ -z "$must_reload" ] || systemctl daemon-reload || fail 'cannot reload systemd'
    must_reload=''
}

has_watchdog_daemon() {
    [ -n "$(systemctl list-units --no-legend --state=active 'raftd-fence@*')" ]
}

need() { # KIND NAME [SOURCE]
    case $1 in
    program) [ -f "$(command -v -- "$2")" ] && [ -x "$(command -v -- "$2")" ] ;;
    file | device) [ -e "$2" ] ;;
    unit) [ "$(systemctl show -P LoadState -- "$2")" = loaded ] ;;
    user) getent passwd "$2" >/dev/null ;;
    group) getent group "$2" >/dev/null ;;
    disk)
        set -- 'replicated disk' "$2" '`raftctl disks add`'
        [ -e "/etc/raftd/disks/$2.json" ] ;;
    watchdog) has_watchdog_daemon || [ -e "$2" ] ;;
    watchdog-module)
        set -- 'watchdog module' "$2"
        has_watchdog_daemon || [ -e "/sys/module/$2" ] || modprobe -n -- "$2" 2>/dev/null ;;
    address)
        reason=$(ask address "$2" 2>&1)
        [ -z "$reason" ] || problem "the address $2 has no usable interface: $reason" ;;
    cluster)
        reason=$([ -z "$node" ] || ask cluster 2>&1)
        [ -z "$reason" ] || problem "$reason" ;;
    esac || problem "the $1 $2 is missing${3:+ (from $3)}"
}

own_name() { # PLACE NAME
    problem "$1 contains $2, which is the source host's own name or address. Use localhost there" \
        "if possible. Otherwise, save this script, adapt the value, and delete its own_name line"
}

# Return whether the second pass must create the path $1, which does not exist.
must_create() {
    if [ -n "$is_checking" ]; then
        lacks_files=yes
        case $state:$1 in present:*.toml) differs "$unit" ;; esac
        return 1
    fi
    mkdir -p -- "${1%/*}" || fail "cannot create ${1%/*}"
    written=$((written + 1)) must_reload=yes
    eval "written_$written=\$1"
}

differs() {
    problem "$1 is different on this host, and the script overwrites nothing:" \
        'compare the output of `raftctl setup` on both hosts, and change or remove it'
}

put_file() { # PATH MODE OWNER LINE...
    path=$1 mode=$2 owner=$3
    shift 3
    if [ -e "$path" ] || [ -L "$path" ]; then
        if ! [ -f "$path" ] || ! printf '%b\n' "$@" | cmp -s - "$path"; then
            differs "$path"
        elif [ "$(stat -L -c '%a %U:%G' "$path")" != "$mode $owner" ] &&
            [ "$(stat -L -c '%a %u:%g' "$path")" != "$mode $owner" ]; then
            differs "the mode or owner of $path"
        fi
    elif must_create "$path"; then
        new=${path%/*}/.raftctl-setup
        rm -f "$new" && (umask 077 && printf '%b\n' "$@" >"$new") && chown "$owner" "$new" &&
            chmod "$mode" "$new" && sync "$new" && mv "$new" "$path" || fail "cannot write $path"
        changed "wrote $path"
    fi
}

put_link() { # PATH TARGET
    if [ -e "$1" ] || [ -L "$1" ]; then
        case ${1%/*} in *.wants | *.requires) return ;; esac
        [ "$(readlink "$1")" = "$2" ] || differs "$1"
    elif must_create "$1"; then
        ln -s -- "$2" "$1" || fail "cannot create $1"
        changed "linked $1"
    fi
}

enable_unit() { # UNIT
    if is_enabled "$1"; then
        return
    elif [ -n "$is_checking" ]; then
        [ "$(systemctl show -P LoadState -- "$1" 2>/dev/null)" != masked ] || problem "$1 is masked"
        return
    fi
    reload
    systemctl start -- "$1" && systemctl --quiet enable -- "$1" || fail "cannot enable $1"
    changed "enabled $1"
}

enable_watchdog() { # UNIT
    if ! has_watchdog_daemon || systemctl --quiet is-active -- "$1"; then
        force=--force # `units add --dry-run` must not insist on a daemon that starts later.
        enable_unit "$1"
    elif [ -z "$is_checking" ]; then
        say "Note: this host keeps its own watchdog daemon instead of $1."
    fi
}

add_job() { # UNIT COMMAND...
    [ -n "$node" ] || return 0 # The command may need the node's name.
    job=$1
    job_state=$(ask job "$@" 2>&1)
    shift
    case $job_state:$is_checking in
    present:*) ;;
    differs:*) differs "the job $job" ;;
    missing:yes) ;;
    missing:)
        reload
        "$@" >/dev/null || fail "cannot install the job $job"
        changed "installed the job $job" ;;
    *) problem "$job_state" ;;
    esac
}

begin_set() { # UNIT
    unit=$1 lacks_files='' written=0 triggers=''
    state=$(ask set "$unit") || fail "cannot examine $unit"
}

is_adding() { [ -z "$is_checking" ] && [ "$state" != present ]; }

keep_disabled() { # UNIT
    if is_adding && is_enabled "$1" && ! [ -L "/etc/systemd/system/$1" ]; then
        systemctl --quiet disable -- "$1" || fail "cannot disable $1"
    fi
}

start_with_set() { # TRIGGER: `units add` disables it again, and makes the set start it.
    if is_adding && ! is_enabled "$1"; then
        triggers="$triggers $1"
        systemctl --quiet enable -- "$1" || fail "cannot enable $1"
    fi
}

add_set() { # COMMAND...
    if is_adding; then
        reload
        "$@" || fail "cannot set up $unit"
        changes=$((changes + 1))
    elif [ -z "$is_checking" ]; then
        reload
    elif [ "$state" = present ]; then
        [ "$(ask set "$unit" "$@")" = present ] || differs "the set $unit"
    elif [ -z "$node" ] || [ -n "$lacks_needs" ]; then
        : # The causes have been reported.
    elif ! raftctl status >/dev/null 2>&1; then
        problem "$unit cannot be added without a quorum:" 'see `raftctl status`'
    elif [ -z "$lacks_files" ]; then
        reason=$("$@" --dry-run $force 2>&1 >/dev/null) || problem "${reason#raftctl: }"
    fi
    unit='' state=''
}

# Without an agent, a set's files could start a floating address or mount a disk at the next boot.
take_back() {
    [ -n "$unit" ] && is_adding && [ "$(ask set "$unit")" = missing ] || return 0
    [ -z "$triggers" ] || systemctl --quiet disable -- $triggers
    while [ "$written" -gt 0 ]; do
        eval "path=\$written_$written"
        rm -f -- "$path"
        written=$((written - 1))
    done
    systemctl daemon-reload
    say "setup: the new files of $unit have been removed again." >&2
}

cron_line() { # PATH LINE
    [ -n "$is_checking" ] || grep -qsF -e "$2" -- "$1" || note "Add this line to $1 yourself: $2"
}

note() { [ -n "$is_checking" ] || say "Note: $1"; }

main() {
    set -fu
    umask 022
    exec </dev/null
    if [ "$(id -u)" != 0 ]; then
        say 'setup: only root can run this script. Nothing was changed.' >&2
        exit 7
    fi
    if ! raftctl setup --help >/dev/null 2>&1; then
        say 'setup: install or upgrade the package raftd first. Nothing was changed.' >&2
        exit 6
    fi
    if ! node=$(ask node 2>&1); then
        problem "this host needs a running node that has joined the cluster: ${node#raftctl: }"
        node=''
    fi
    requirements
    lacks_needs=$problems
    steps
    if [ -n "$problems" ]; then
        say "setup: nothing was changed, because:$problems" >&2
        exit 6
    fi
    is_checking=''
    trap take_back EXIT
    trap 'exit 130' HUP INT PIPE TERM
    steps
    reload
    [ -z "$problems" ] || fail "this host has changed meanwhile:$problems"
    if [ "$changes" = 0 ]; then
        say 'This host already has the setup. Nothing was changed.'
    else
        say 'This host is set up. To verify that, run `raftctl doctor`.'
    fi
}
"""
)
