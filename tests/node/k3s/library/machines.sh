# shellcheck shell=bash disable=SC2154 # `play` sets the shared variables.
# Machines on one bridge, in a network namespace that has no route out.

nodes=()
declare -A namespaces addresses

# request VERB NODE: see machines.rs.
request() {
    echo "$1 $2" >&"$requests"
    read -r "namespaces[$2]" <&"$answers"
}

# on NODE COMMAND...: runs a command as root.
on() { timeout --kill-after=5 600 "$logs/on-$1" "${@:2}"; }

# put NODE PATH [MODE]: writes stdin to a file.
put() { on "$1" install -D -m "${3:-644}" /dev/stdin "$2"; }

address() { echo "${addresses[$1]}"; }

# The machine `hub` never boots. Its address is the nodes' gateway and name server, and serves nothing.
create_network() {
    request create hub
    ip -n "${namespaces[hub]}" link add lan up type bridge
    ip -n "${namespaces[hub]}" address add 192.0.2.1/24 dev lan
}

# add_machine NODE: boots a Debian on which k3s can run.
add_machine() {
    request create "$1"
    nodes+=("$1")
    addresses[$1]=192.0.2.$((10 + ${#nodes[@]}))

    ip -n "${namespaces[hub]}" link add "to-$1" up master lan type veth peer name eth0 netns "${namespaces[$1]}"
    ip -n "${namespaces[$1]}" link set eth0 up
    ip -n "${namespaces[$1]}" address add "${addresses[$1]}/24" dev eth0
    ip -n "${namespaces[$1]}" route add default via 192.0.2.1
    boot "$1"

    [[ -e $logs/clock.so ]] || cc -Wall -Wextra -Werror -shared -fPIC -o "$logs/clock.so" tests/node/k3s/guest/clock.c
    put "$1" /usr/local/lib/clock.so <"$logs/clock.so"
    tar -C tests/node/k3s -c guest | on "$1" tar -C /opt -x
    on "$1" /opt/guest/prepare
}

boot() { request boot "$1"; }
shut_down() { request off "$1"; }
cut_power() { request kill "$1"; }

# The node keeps its link and address, and all of its packets are lost.
partition() { ip -n "${namespaces[hub]}" link set "to-$1" nomaster; }
heal() { ip -n "${namespaces[hub]}" link set "to-$1" master lan; }

lose_ntp() { on "$1" touch /etc/unsynchronised; }
regain_ntp() { on "$1" rm /etc/unsynchronised; }
