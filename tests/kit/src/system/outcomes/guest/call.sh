#!/bin/sh
# call.sh SUBJECT FUNCTION [ARGUMENT...]: runs one of the functions for a unit or a runbook.
set -eu
NAME=$1
shift
# shellcheck source=tests/kit/src/system/outcomes/guest/functions.sh
. /opt/outcomes/functions.sh
cd "/srv/$NAME"
"$@"
