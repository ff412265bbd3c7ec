# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Like roll-back-k3s, but also after the new binary has been healthy, or if the fault looks like the network's. The binary
# may then be innocent, so the operator decides.

# shellcheck source=/dev/null
source "$entries/roll-back-k3s.sh"

check() {
    local risk
    if find_program && { is_remembered || cmp -s "$program" "$healthy"; }; then
        [[ -f $previous.stamp ]] || does_not_apply "no earlier binary has been kept"
        healthy=$previous
    fi

    require_changed_binary
    require_tried_binary
    risk=$(rollback_risk)
    [[ -z $risk ]] || does_not_apply "$risk"
}
