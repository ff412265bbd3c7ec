# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Like roll-back-k3s, but across a minor version of k3s or etcd. The datastore may have been migrated, so the operator
# decides.

# shellcheck source=/dev/null
source "$entries/roll-back-k3s.sh"

check() {
    local risk
    require_changed_binary
    require_tried_binary
    risk=$(rollback_risk)
    [[ -n $risk ]] || does_not_apply "the minor version is the same; see roll-back-k3s"
    echo "$risk"
}
