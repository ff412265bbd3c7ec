#!/bin/sh
# Stands in for a k3s worker: it rejects some mistakes in its configuration, and serves the kubelet's health port.
# shellcheck source=tests/kit/src/system/kube/refusals.sh
. /opt/outcomes/refusals.sh
exec perl /opt/outcomes/service.pl k3s 10248
