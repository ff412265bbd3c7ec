# shellcheck shell=sh
# A part for a stand-in of k3s that rejects some mistakes: an unclosed `[`, and the names node-lable and max-pod.
# The messages are constructed after k3s's pkg/configfilearg and pkg/agent/config, and Go's flag packages.
say() { printf 'time="%s" level=%s msg="%s"\n' "$(date -Is)" "$1" "$2" && journalctl --sync; }
config_has() { grep -qs "$1" /etc/rancher/k3s/config.yaml /etc/rancher/k3s/config.yaml.d/*.yaml; }
unclosed='\[[^]]*$'
yaml_error="yaml: line 2: did not find expected ',' or ']'"

case "$*" in *--node-lable*)
    say fatal 'flag provided but not defined: -node-lable'
    exit 1
esac
if config_has "$unclosed"; then
    say fatal "$yaml_error"
    exit 1
fi
if config_has '^node-lable:'; then
    say warning 'Unknown flag --node-lable found in config.yaml, skipping\n'
fi
if config_has 'max-pod='; then
    echo 'Error: failed to parse kubelet flag: unknown flag: --max-pod' && journalctl --sync
    exit 1
fi
while grep -qs "$unclosed" /etc/rancher/k3s/registries.yaml; do
    say info "Waiting to retrieve agent configuration; server is not ready: $yaml_error"
    sleep 2
done
