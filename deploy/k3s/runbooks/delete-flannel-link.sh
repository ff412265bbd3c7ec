# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Deletes a stale flannel.1, which flannel creates again when k3s starts. If k3s does not get that far, the undo rebuilds
# the link with its routes, so that running pods reach other nodes again.
#
# Only flannel before v0.14 refuses a link with extra addresses. flannel itself replaces a link whose source address is
# out of date (ensureLink in its pkg/backend/vxlan).

link=flannel.1

describe_link() { ip -details -oneline link show type vxlan | sed -n "/^[0-9]*: ${link}[:@]/p"; }
addresses() { ip -4 -oneline address show "$@" | sed -E 's/.* inet ([^ ]+).*/\1/'; }
# Prints each of the named settings that the link has, with its value.
settings() { for name; do [[ ! $details =~ \ $name\ [^\ ]+ ]] || printf %s "${BASH_REMATCH[0]}"; done; }

check() {
    local count log
    details=$(describe_link)
    [[ -n $details ]] || does_not_apply "there is no $link"

    count=$(addresses dev "$link" | wc -l)
    ((count > 1)) || does_not_apply "$link has no extra address"

    log=$(journalctl --quiet --unit "$unit" --lines 2000 --output cat)
    [[ $log == *"link has incompatible addresses"* ]] || does_not_apply "flannel has not refused the addresses of $link"
}

run() {
    local commands
    commands=$(
        echo "link add $link$(settings link/ether mtu | sed 's|link/ether|address|') type vxlan$(settings id local dev dstport) nolearning"
        addresses dev "$link" | sed "s/.*/address replace & dev $link/"
        [[ $details != *,UP* ]] || echo "link set $link up"
        ip -4 neighbour show dev "$link" nud permanent | sed -E "s/(.*) PERMANENT.*/neighbour replace \1 dev $link/"
        ip -4 route show dev "$link" | sed -n "/ onlink/s/.*/route replace & dev $link/p"
        bridge fdb show dev "$link" | sed "s/.*/fdb replace & dev $link/"
    )
    rm -f "$state/$entry".*
    write "$(record_of_this_boot)" <<<"$commands"
    ip link delete "$link"
    echo "deleted $link"
}

undo() {
    local record
    record=$(record_of_this_boot)
    [[ -f $record ]] || return 0
    details=$(describe_link)
    if [[ -z $details ]]; then
        touch "$record.begun"
        # This fails if flannel was faster, or if the operator has replaced the uplink.
        if ! head -1 "$record" | ip -batch -; then
            echo "did not rebuild $link; flannel creates it when k3s starts"
            rm "$record.begun"
        fi
    fi
    # Finish a link that an undo has begun, but leave one that flannel has made.
    if [[ -f $record.begun ]]; then
        sed '1d;/^fdb/d' "$record" | ip -batch -
        sed -n '/^fdb/p' "$record" | bridge -batch -
    fi
    rm -f "$record" "$record.begun"
}
