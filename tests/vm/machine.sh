# shellcheck shell=bash
# Boots one guest and runs commands in it. tests/vm/run sets the VM_ variables.
#
# The guest has three serial ports: the console, a root shell and the witness. The witness copies each line that the
# guest writes to /run/witness into a file on the host, where a power cut cannot lose it.
set -Eeuo pipefail
shopt -s inherit_errexit

part=${0##*/}
dir=${VM_RUN:?start this with tests/vm/run}/$part
witness=$dir/witness
qemu=''
# The time limit of each command and wait, in seconds.
limit=${ZETA_BFT_LIMIT:-300}
mkdir "$dir"
touch "$witness"

say() { printf '%-15s %4d s  %s\n' "$part" "$SECONDS" "$*"; }
fail() { say "FAILED: $*" >&2; exit 1; }
quietly() { "$@" >/dev/null; }

# expect WHAT ACTUAL OPERATOR EXPECTED
expect() { test "$2" "$3" "$4" || fail "$1: got '$2', expected $3 '$4'"; }

# await WHAT COMMAND...: polls slowly, because commands take CPU time from the guest.
await() {
    local deadline=$((SECONDS + limit))
    until quietly "${@:2}"; do
        ((SECONDS < deadline)) || fail "not within $limit s: $1"
        sleep 4
    done
}

# new_disk BASE FORMAT
new_disk() { qemu-img create -q -f qcow2 -b "$1" -F "$2" "$dir/disk"; }

boot() {
    rm -f "$dir"/shell.{in,out}
    mkfifo "$dir"/shell.{in,out}
    exec 3<>"$dir/shell.in" 4<>"$dir/shell.out"
    # Periodic writeback is off, so that a missing fsync loses data however late the power is cut.
    local options='root=/dev/vda rw console=ttyS0 quiet sysctl.vm.dirty_writeback_centisecs=0'
    # These only save time. With random addresses, QEMU would translate each program again for every process.
    options+=' norandmaps mitigations=off no_timer_check cryptomgr.notests'
    options+=$(printf ' systemd.mask=%s' systemd-udev{d,-trigger}.service modprobe@.service sys-kernel-{debug,tracing}.mount)
    qemu-system-x86_64 -accel tcg -m 1024 -smp 1 -nodefaults -nic none -display none -no-reboot \
        -kernel "$VM_IMAGE/kernel" -initrd "$VM_IMAGE/initrd" \
        -append "$options" \
        -drive "file=$dir/disk,if=virtio,format=qcow2" \
        -drive "file=$VM_RUN/files.tar,if=virtio,format=raw,readonly=on" \
        -chardev "file,id=console,path=$dir/console,append=on" -serial chardev:console \
        -serial "pipe:$dir/shell" \
        -chardev "file,id=witness,path=$witness,append=on" -serial chardev:witness &
    qemu=$!
    quietly read_reply
}

# Killing QEMU loses the guest's page cache.
cut_power() {
    kill -KILL "$qemu"
    wait "$qemu" || true
    qemu=''
} 2>/dev/null

# Prints the output of the guest's shell, and returns the command's exit status. It reads the whole reply first, because
# a caller that closes its pipe early would otherwise leave the rest for the next command.
read_reply() {
    local line reply=''
    while IFS= read -r -t "$limit" -u 4 line; do
        printf '%s\n' "$line" >>"$dir/commands"
        if [[ $line == *'@@exit '* ]]; then
            printf %s "$reply${line%@@exit *}"
            return "${line##* }"
        fi
        reply+=$line$'\n'
    done
    say "FAILED: the guest did not answer within $limit s" >&2
    # This may be a subshell whose failure the caller expects, so end the whole part.
    kill $$
    exit 1
}

# Runs a command as root in the guest. The output includes standard error.
guest() {
    echo "[$SECONDS s] $*" >>"$dir/commands"
    echo "${*@Q}" >&3
    read_reply
}

# Writes standard input to a file in the guest, without syncing it.
put() { guest write_file "$1" "$(cat)"; }

finish() {
    local status=$? job
    for job in $(jobs -p); do
        [[ $job == "$qemu" ]] || kill "$job" 2>/dev/null || true
    done
    [[ -n $qemu ]] || return 0
    if ((status)) && kill -CONT "$qemu"; then
        tail -n 5 "$dir/commands" | cut -c1-300 >&2
        trap '' TERM
        (limit=60 guest eval 'zeta-bft status; zeta-bft history; journalctl -b -n 1000 -o short-monotonic') >"$dir/state" || true
    fi
    cut_power
}
trap finish EXIT
trap 'exit 1' TERM INT
trap '((BASH_SUBSHELL)) || say "FAILED: a command failed; see $dir/commands" >&2' ERR
