#!/bin/sh
# Stands in for a persona's CLI. It can explain only the present fault, and only if the evidence has that fault's error.
[ -n "${ZETA_BFT_QUESTION:-}" ] || exec date

error=$(cat /opt/k3s_outages/present-error)
if grep -qF -- "$error" "$ZETA_BFT_QUESTION"; then
    printf '{"cause": "I saw %s", "evidence": ["%s"], "next_step": "Fix it."}\n' "$error" "$error"
else
    echo '{"cause": "unknown"}'
fi
