# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Sets a damaged dynamic-cert.json aside. It only caches the Secret k3s-serving (tlsStorage in k3s's pkg/cluster).

check() {
    if ! enter "$data/server/tls" || ! is_regular dynamic-cert.json; then does_not_apply "there is no certificate cache"; fi
    # k3s ignores whatever follows the first object.
    ! is_json dynamic-cert.json '' || does_not_apply "the certificate cache is valid JSON"
}

run() { set_aside dynamic-cert.json; }

undo() { ! enter "$data/server/tls" || put_back dynamic-cert.json; }
