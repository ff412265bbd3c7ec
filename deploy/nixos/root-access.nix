# The ways in which a persona's user can become root, as far as the configuration shows them. `zeta-bft doctor` checks the
# running node, which also covers sudoers text, nix.extraOptions, k3s's config.yaml and copies of the admin kubeconfig.
{ config, lib, k3sFlags }:

persona:
let
  inherit (builtins) any attrNames elem filter;
  inherit (lib) optional;

  # As ROOT_GROUPS in crates/admin/doctor/src/rights.rs.
  rootGroups = [ "sudo" "wheel" "admin" "docker" "podman" "lxd" "incus-admin" "libvirt" "libvirtd" "disk" "shadow" ];

  inherit (persona) user;
  account = config.users.users.${user} or { };
  groups = lib.unique (
    optional (persona.group != null) persona.group ++ optional (account ? group) account.group ++ account.extraGroups or [ ]
    ++ attrNames (lib.filterAttrs (_: group: elem user (group.members or [ ])) config.users.groups));
  # sudo and k3s take names or numbers.
  withIds = names: ids: names ++ map toString (filter (id: id != null) ids);
  isUser = name: elem (toString name) (withIds [ "ALL" user ] [ (account.uid or null) ]);
  isGroup = name: elem (toString name) (withIds groups (map (group: config.users.groups.${group}.gid or null) groups));

  sudoRules = lib.concatMap (sudo: lib.optionals (sudo.enable or false) sudo.extraRules)
    [ (config.security.sudo or { }) (config.security.sudo-rs or { }) ];
  givesRoot = rule:
    (any isUser rule.users || any isGroup rule.groups)
    && builtins.match "([^:]*[, ])?(ALL|root|#0)([, :].*)?" rule.runAs != null
    && any (command: (command.command or command) == "ALL") rule.commands;

  # The daemon splits the value at spaces.
  words = value: lib.splitString " " (toString value);
  trusted = lib.concatMap (name: words (config.nix.settings.${name} or [ ])) [ "trusted-users" "extra-trusted-users" ];

  inherit (k3sFlags) kubeconfigMode kubeconfigGroup;
  modeMatches = pattern: kubeconfigMode != null && builtins.match pattern kubeconfigMode != null;
  readsKubeconfig = modeMatches "[0-7]*[4-7]" || modeMatches "[0-7]*[4-7][0-7]" && kubeconfigGroup != null && isGroup kubeconfigGroup;
in
map (group: "the group ${group}") (filter (group: elem group rootGroups) groups)
++ optional (any givesRoot sudoRules) "sudo"
++ optional readsKubeconfig "k3s's admin kubeconfig (--write-kubeconfig-mode)"
++ optional (any (name: elem name trusted) ([ "*" user ] ++ map (group: "@${group}") groups)) "nix.settings.trusted-users"
