#!/bin/bash
# record.sh CASE
# Runs inside a new test node. Starts a healthy subject, causes the case's fault, and prints the subject's evidence.
# shellcheck source-path=SCRIPTDIR
set -eEuo pipefail
[[ $0 == /root/evidence_recorder/record.sh ]] || { echo "this script damages its machine; see tests/fixtures/evidence/README.md" >&2 && exit 2; }
trap 'echo "failed: $BASH_COMMAND" >&2; journalctl --no-pager --lines 30 --unit "${unit:-*}" >&2' ERR

cd /root/evidence_recorder
source ./node.sh
source ./faults.sh

hide_host
"${1//-/_}" >&2
journalctl --sync
zeta-bft explain "$subject" --evidence
