# shellcheck shell=bash
# Creates a server's k3s credentials that do not exist yet. zeta-bft-credentials.service runs it as root.
#
#   credentials TLS_DIRECTORY [agents] [personas=SERVER_URL]
set -euo pipefail

tls=$1
shift

# mint DIRECTORY ARGUMENT...
mint() {
    [[ ! -e $1/client.crt ]] || return 0

    # k3s creates its CAs at its first start, or gets them when it joins. This unit must not depend on k3s's.
    until [[ -s $tls/client-ca.crt && -s $tls/client-ca.key && -s $tls/server-ca.crt ]]; do sleep 2; done
    zeta-bft-k3s-credential "${@:2}"
}

for holder in "$@"; do
    case $holder in
    agents) mint /etc/zeta-bft/k3s ;;
    personas=*) mint /etc/zeta-bft/k3s-personas --personas --server "${holder#*=}" ;;
    esac
done
