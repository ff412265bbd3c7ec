# Builds one generation from /etc/nixos/configuration.nix: its units, /etc files, accounts, programs and activation scripts.
let
  inherit (import ../../../../../services/nixos/system.nix {
    modules = [ base /etc/nixos/configuration.nix ];
    prebuilt = import /etc/nixos/prebuilt.nix;
  }) config lib pkgs failed;
  inherit (lib) concatStringsSep escapeShellArg mapAttrsToList;

  base = {
    environment.etc.hostname = { text = config.networking.hostName; mode = "0644"; };
    # NixOS's default profile has these, but neither openssl nor jq.
    environment.systemPackages = with pkgs; [
      bash coreutils curl dbus diffutils findutils gawk getent gnugrep gnused gnutar iproute2 nix procps systemd util-linux
      (writeShellScriptBin "nixos-rebuild" (builtins.readFile ./nixos-rebuild.sh))
    ];
    systemd.services.nix-daemon = {
      wantedBy = [ "multi-user.target" ];
      serviceConfig.ExecStart = "${pkgs.nix}/bin/nix-daemon";
    };
  };

  forEach = set: line: concatStringsSep "\n" (mapAttrsToList line set);
  write = file: text: "printf '%s\\n' ${escapeShellArg text} >${file}";
  script = file: text: ''
    printf '%s\n' '#!${pkgs.bash}/bin/bash' "export system=$out PATH=$out/sw/bin" ${escapeShellArg text} >${file}
    chmod +x ${file}
  '';

  installUnit = unitName: unit:
    let
      name = escapeShellArg unitName;
      source = if unit.enable then "$out/units/${name}" else "/dev/null";
      # The only change to the module's units: this node's libraries are not in the store.
      text = builtins.replaceStrings [ "\nExecPaths=" ] [ "\nExecPaths=/usr/lib " ] unit.text;
    in
    ''
      ${write "$out/units/${name}" text}
      link ${source} etc/systemd/system/${name}${lib.optionalString (unit.overrideStrategy == "asDropin") ".d/overrides.conf"}
      for target in ${toString unit.wantedBy}; do link ../${name} etc/systemd/system/$target.wants/${name}; done
    '';

  groupOf = user: if user.isNormalUser then "users" else user.group;
  shellOf = user: if user.isNormalUser || user.useDefaultShell then "bash" else "nologin";
in
assert failed == [ ] || throw (concatStringsSep "\n" failed);
pkgs.runCommand "nixos-system" { } ''
  mkdir -p $out/{bin,units,sw/bin,etc/tmpfiles.d}
  cd $out
  link() {
    [[ -d ''${2%/*} ]] || mkdir -p "''${2%/*}"
    ln -s "$1" "$2"
  }

  for package in ${toString config.environment.systemPackages}; do
    ln -sf $package/bin/* sw/bin
    for path in ${toString config.environment.pathsToLink}; do [[ ! -e $package$path ]] || link $package$path sw$path; done
  done

  ${forEach config.systemd.units installUnit}
  for package in ${toString config.systemd.packages}; do cp -rs --no-preserve=mode $package/lib/systemd/system etc/systemd; done
  ${write "etc/tmpfiles.d/00-nixos.conf" (concatStringsSep "\n" config.systemd.tmpfiles.rules)}

  ${write "etc-files" (forEach config.environment.etc (name: file:
    "${name} ${file.mode} ${if file.text == null then file.source else pkgs.writeText (baseNameOf name) file.text}"))}
  ${write "groups" (forEach config.users.groups (name: _: name))}
  ${write "users" (forEach config.users.users (name: user: "${name} ${groupOf user} ${user.home} ${shellOf user}"))}

  ${script "activate" (builtins.readFile ./activate.sh)}
  ${script "bin/switch-to-configuration" (builtins.readFile ./switch-to-configuration.sh)}
  ${script "init" ''
    set -e
    mount --bind /nix/store /nix/store
    mount -o remount,ro,bind /nix/store
    $system/activate
    ln -s $system /run/booted-system
    exec env -u system -u PATH /usr/lib/systemd/systemd-itself
  ''}
''
