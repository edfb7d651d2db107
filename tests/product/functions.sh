# shellcheck shell=bash
# What the lines of a failure call. A CLUSTER is main or other, and a MACHINE is a directory such as main/2.

replay_command() { $EXEC "$PYTHON" -m tests.product.replay "$@"; }
plain_fs() { $EXEC "$PYTHON" -m tests.product.limits fs "$@"; }
fileserver() { $EXEC "$PYTHON" -m tests.product.limits fileserver "$@"; }
# spawn COMMAND &: make $! the id of the program itself, not that of a subshell.
spawn() { EXEC="exec" "$@"; }
# connected PID: wait until a program has a socket, or has ended. A busy machine takes seconds to start one.
connected() {
    while kill -0 "$1" 2>/dev/null; do
        for descriptor in /proc/"$1"/fd/[3-9]; do [ -S "$descriptor" ] && return; done
        sleep 0.01
    done
}

# fs CLUSTER USER ARGUMENTS: run bin/fs. No other Python starts first, or signals would arrive too early.
fs() {
    local user=()
    if [ -e "$1/$2.token" ]; then user=(--user "${2%%.*}" --token-file "$1/$2.token"); fi
    plain_fs --servers "$(servers "$1")" --ca "$1/ca.pem" --timeout "$PATIENCE" "${user[@]}" "${@:3}"
}
# via WAY CLUSTER USER METHOD ARGUMENTS: call a method in ways.py.
via() { replay_command via "$(servers "$2")" "$@"; }
# setting KEY MACHINE: print a value of the machine's own server.
setting() { grep -o "\"$1\": [^,}]*" "$2/cluster.json" | head -1 | cut -d' ' -f2 | tr -d '"'; }
is_running() { grep -qs '^State:.[RSD]' "/proc/$(cat "$1"/server-*/pid 2>/dev/null || echo none)/status"; }
# servers CLUSTER: print the addresses, those of running servers first.
servers() {
    for machine in "$1"/[0-9]; do
        is_running "$machine"
        echo "$(($? > 0)) $machine $(setting client "$machine")"
    done | sort | cut -d' ' -f3 | paste -sd,
}
# version CLUSTER [FILE]
version() {
    if [ "$2" ]; then fs "$1" admin stat --json "$2"; else fs "$1" admin status --json; fi |
        "$PYTHON" -c 'import json, sys; print(json.load(sys.stdin)["version"])'
}

mounted() {
    mkdir -p "$1/mnt"
    spawn fs "$1" admin mount "$1/mnt" &
    until mountpoint -q "$1/mnt" || ! kill -0 $!; do sleep 0.2; done
}
unmount() { fusermount3 -quz "$1/mnt" 2>/dev/null; }
# reread DESCRIPTOR: show the size and the beginning of an open file.
reread() { "$PYTHON" -c "import os; it = os.pread($1, 1 << 20, 0); print(len(it), it[:12])"; }

# signal NAME MACHINE
signal() { kill "-$1" "$(cat "$2"/server-*/pid)" && sleep 2; }
start() {
    spawn fileserver --dir "$1" &
    sleep 5
}
# rot FILE: change its last byte, but not its time.
rot() { replay_command rot "$1"; }
# shift_clocks FILE WALL_SECONDS MONOTONIC_SECONDS
shift_clocks() { replay_command shift-clocks "$@"; }
list_all_servers() { replay_command list-all-servers "$1"; }
move_to_small_disk() {
    cp -a "$1" moving && mount -t tmpfs -o size=40m quintet-test "$1" && cp -a moving/. "$1" && rm -r moving
}

# replace_cluster CLUSTER [--keep-authority]
replace_cluster() {
    for machine in "$1"/*[0-9]; do
        signal KILL "$machine"
        if mountpoint -q "$machine"; then umount --lazy "$machine"; fi
        rm -r "$machine"
    done
    local port=$PORT
    if [ "$1" = other ]; then port=$((PORT + 8)); fi
    fileserver init --dir "$1/1" --host 127.0.0.1 --port "$port" --admin-token-file admin.token
    if [ "$2" ]; then cp "$1"/ca.{pem,key} "$1/1"; else cp "$1"/1/ca.{pem,key} "$1"; fi
    replay_command configure "$1"
    start "$1/1"
}
make_users() {
    fs "$1" admin users add anna >"$1/anna.token"
    for user in admin anna; do fs "$1" admin users key $user >"$1/$user.key"; done
}

trap 'unmount main; unmount other; kill $(jobs -p) 2>/dev/null' EXIT
