# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Like roll-back-config, but for any edit. The old token, datastore or network may be wrong now, so the operator decides.

# shellcheck source=/dev/null
source "$entries/roll-back-config.sh"

check() {
    require_tried_edit
    echo "to restore from $copies: ${changed[*]}"
}
