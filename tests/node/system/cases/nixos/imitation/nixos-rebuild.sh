# shellcheck shell=bash
# nixos-rebuild switch [--rollback]
set -euo pipefail
profile=/nix/var/nix/profiles/system

case $* in
switch)
    system=$(nix-build --quiet --no-out-link /etc/nixos/zeta-bft/tests/node/system/cases/nixos/imitation/toplevel.nix)
    nix-env --profile $profile --set "$system"
    ;;
'switch --rollback') nix-env --profile $profile --rollback ;;
*)
    echo 'usage: nixos-rebuild switch [--rollback]' >&2
    exit 2
    ;;
esac

exec $profile/bin/switch-to-configuration switch
