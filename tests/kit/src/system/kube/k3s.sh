#!/bin/sh
# Stands where k3s stands: makes the certificates that are missing, where k3s has them, renews those near their end, and becomes
# the API server. What it does not do: the supervisor's /ping, kubelet, kube-proxy, controllers, containers.
set -eu
umask 077
[ "${1:-}" != --version ] || exec echo "k3s version v1.34.3+k3s1 (stand-in)"
[ "${1:-}" = server ] || { echo "this k3s is a server only" >&2; exit 1; }
tls=/var/lib/rancher/k3s/server/tls
agent=/var/lib/rancher/k3s/agent
mkdir -p "$tls/temporary-certs" "$agent"
config=$tls/openssl.cnf
cat >"$config" <<.
[req]
distinguished_name = none
[none]
[ca]
basicConstraints = critical, CA:TRUE
keyUsage = critical, digitalSignature, keyEncipherment, keyCertSign
[server]
keyUsage = critical, digitalSignature, keyEncipherment
extendedKeyUsage = serverAuth
subjectAltName = IP:127.0.0.1, IP:10.43.0.1, IP:192.0.2.1, DNS:localhost, DNS:kubernetes, DNS:$(cat /proc/sys/kernel/hostname)
[client]
keyUsage = critical, digitalSignature, keyEncipherment
extendedKeyUsage = clientAuth
.

# ca NAME: an authority of its own, as k3s has one for each purpose.
ca() {
    [ -e "$tls/$1.key" ] || openssl req -x509 -config "$config" -extensions ca -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
        -days 3650 -subj "/CN=k3s-$1" -keyout "$tls/$1.key" -out "$tls/$1.crt" 2>/dev/null
}

# leaf FILE CA KIND SUBJECT: a missing key is made, and never one that is there, were it empty. A certificate that is missing or
# ends within 90 days is issued, unless /run/k3s-renews-nothing.
leaf() {
    if [ ! -e "$1.key" ]; then
        openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1.key"
        rm -f "$1.crt"
    fi
    if [ -e "$1.crt" ]; then
        [ -e /run/k3s-renews-nothing ] && return
        [ -s "$1.crt" ] || return 0
        openssl x509 -in "$1.crt" -noout -checkend 7776000 >/dev/null && return
        echo "certificate $1.crt ends within 90 days, renewing"
    fi
    [ -s "$1.key" ] || return 0
    openssl req -new -config "$config" -key "$1.key" -subj "$4" |
        openssl x509 -req -CA "$tls/$2.crt" -CAkey "$tls/$2.key" -days 365 -extfile "$config" -extensions "$3" -out "$1.crt" 2>/dev/null
}

ca server-ca
ca client-ca
ca request-header-ca
leaf "$tls/serving-kube-apiserver" server-ca server /CN=kube-apiserver
leaf "$tls/client-admin" client-ca client /O=system:masters/CN=system:admin
leaf "$tls/client-kube-apiserver" client-ca client /O=system:masters/CN=kube-apiserver
leaf "$tls/client-auth-proxy" request-header-ca client /CN=system:auth-proxy
# Unlike others this one must be in the older form, which only this command writes.
[ -e "$tls/service.key" ] || openssl ecparam -genkey -name prime256v1 -noout -out "$tls/service.key"

cp "$tls/server-ca.crt" "$tls/client-ca.crt" "$agent"
leaf "$agent/serving-kubelet" server-ca server /CN=kubelet
leaf "$agent/client-kubelet" client-ca client "/O=system:nodes/CN=system:node:$(cat /proc/sys/kernel/hostname)"
leaf "$agent/client-kube-proxy" client-ca client /CN=system:kube-proxy
leaf "$agent/client-k3s-controller" client-ca client /CN=system:k3s-controller

# k3s 1.34 has these files whatever its datastore is.
server=/var/lib/rancher/k3s/server
mkdir -p "$server/db/etcd"
[ -e "$server/db/etcd/name" ] || printf node-0a1b2c3d >"$server/db/etcd/name"
for link in node-token agent-token; do
    [ -L "$server/$link" ] || ln -s "$server/token" "$server/$link"
done

# k3s says this first, and lives for seconds whatever is wrong. Of a process that has ended before journald hears it for the first time
# nobody can tell the run.
echo "time=\"$(date -Is)\" level=info msg=\"Starting k3s\""
journalctl --sync || :

# Constructed after k3s's issues 5423 and 14220: an empty token is fatal, and with an empty certificate cache k3s never gets ready.
token=/var/lib/rancher/k3s/server/token
[ -e "$token" ] || echo K10stand-in::server:secret >"$token"
if [ ! -s "$token" ]; then
    echo "time=\"$(date -Is)\" level=fatal msg=\"starting kubernetes: preparing server: failed to normalize token\""
    exit 1
fi
[ -e "$tls/dynamic-cert.json" ] || echo '{}' >"$tls/dynamic-cert.json"
while [ ! -s "$tls/dynamic-cert.json" ]; do
    echo "time=\"$(date -Is)\" level=error msg=\"dynamiclistener [::]:6443: failed to update cert with connection local address: EOF\""
    sleep 1
done

# Recorded from k3s 1.34.3, which waits for ever for a key that does not load.
for key in "$agent"/*.key; do
    while [ -e "$key" ] && ! openssl pkey -in "$key" -noout 2>/dev/null; do
        echo "time=\"$(date -Is)\" level=info msg=\"Waiting to retrieve agent configuration; server is not ready: ${key%.key}.crt:" \
            "failed to create certificate request ${key%.key}.crt: error loading key from $key: <nil>\""
        sleep 5
    done
done

# shellcheck disable=SC2086 # APISERVER_FLAGS is a list of words.
exec kube-apiserver \
    --advertise-address=192.0.2.1 --bind-address=127.0.0.1 --secure-port="${K3S_PORT:-6443}" --allow-privileged=true --anonymous-auth=false \
    --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --profiling=false \
    --api-audiences=https://kubernetes.default.svc.cluster.local,k3s \
    --cert-dir="$tls/temporary-certs" --client-ca-file="$tls/client-ca.crt" \
    --tls-cert-file="$tls/serving-kube-apiserver.crt" --tls-private-key-file="$tls/serving-kube-apiserver.key" \
    --kubelet-certificate-authority="$tls/server-ca.crt" \
    --kubelet-client-certificate="$tls/client-kube-apiserver.crt" --kubelet-client-key="$tls/client-kube-apiserver.key" \
    --proxy-client-cert-file="$tls/client-auth-proxy.crt" --proxy-client-key-file="$tls/client-auth-proxy.key" \
    --requestheader-client-ca-file="$tls/request-header-ca.crt" --requestheader-allowed-names=system:auth-proxy \
    --requestheader-extra-headers-prefix=X-Remote-Extra- --requestheader-group-headers=X-Remote-Group \
    --requestheader-username-headers=X-Remote-User \
    --service-account-issuer=https://kubernetes.default.svc.cluster.local \
    --service-account-key-file="$tls/service.key" --service-account-signing-key-file="$tls/service.key" \
    --service-cluster-ip-range=10.43.0.0/16 --storage-backend=etcd3 --etcd-servers="${APISERVER_ETCD:-http://127.0.0.1:2379}" \
    ${APISERVER_FLAGS:-}
