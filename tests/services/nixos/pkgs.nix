# A stand-in for nixpkgs' packages and builders. Each gives a real store path with string context.
#
# `prebuilt` maps package names to store paths. The system test fills it, and can then build what the builders describe.
{ lib, rust, allowUnfree, prebuilt }:

let
  inherit (builtins) toJSON;
  inherit (lib) concatStringsSep escapeShellArg mapAttrsToList types;

  system = builtins.currentSystem;

  package = name:
    if prebuilt ? ${name} then { type = "derivation"; inherit name; outPath = builtins.storePath prebuilt.${name}; }
    else derivation { inherit name system; builder = "/never-built"; };

  build = name: script: derivation {
    inherit name script system;
    builder = "${pkgs.bash}/bin/bash";
    args = [ "-euc" "source $scriptPath" ];
    passAsFile = [ "script" ];
    PATH = lib.makeBinPath [ pkgs.bash pkgs.coreutils pkgs.findutils pkgs.gnused ];
  };
  write = name: mode: destination: text:
    build name "printf %s ${escapeShellArg text} | install -D -m ${mode} /dev/stdin $out${escapeShellArg destination}"
    // { inherit text destination; };
  withShebang = script: "#!${pkgs.bash}/bin/bash\n${script}";

  # It compiles nothing. Like nixpkgs' builder, which sets `strictDeps`, it patches a shebang only if `buildInputs` has the shell.
  buildRustPackage = attrs:
    let
      hasBash = builtins.any (input: input.name == "bash") (attrs.buildInputs or [ ]);
      script = ''
        # Revision: ${attrs.env.ZETA_BFT_COMMIT}
        install -D -t $out/bin ${package attrs.pname}/bin/*
        cd ${lib.optionalString (prebuilt != { }) attrs.src}
        test -f .cargo/config.toml
        ${attrs.postInstall}
      '' + lib.optionalString hasBash ''
        find $out/share -type f -executable -exec sed -Ei '1s,^#!(/usr/bin/env |/bin/)(bash|sh)$,#!${pkgs.bash}/bin/\2,' {} +
      '';
    in
    build "${attrs.pname}-${attrs.version}" script // { build = attrs; };

  tomlType = types.oneOf [ types.bool types.int types.float types.str types.path (types.listOf tomlType) (types.attrsOf tomlType) ]
    // { description = "TOML value"; };
  tomlPairs = mapAttrsToList (key: value: "${toJSON key} = ${tomlValue value}");
  tomlValue = value:
    if builtins.isList value then "[${lib.concatMapStringsSep ", " tomlValue value}]"
    else if builtins.isAttrs value && !lib.isDerivation value then "{ ${concatStringsSep ", " (tomlPairs value)} }"
    else toJSON value;

  # The attribute names, programs and licences are those of nixpkgs' pkgs/by-name.
  cli = pname: mainProgram: package pname // { inherit pname; meta = { inherit mainProgram; }; };
  unfree = cli: if allowUnfree cli then cli else throw "Package ${cli.name} has an unfree license";

  tools = [
    "bash" "coreutils" "curl" "diffutils" "etcd" "findutils" "gawk" "getent" "git" "gnugrep" "gnused" "iproute2" "jq" "k3s"
    "openssl" "systemd" "util-linux"
  ];

  pkgs = lib.genAttrs (tools ++ builtins.attrNames prebuilt) package // {
    claude-code = unfree (cli "claude-code" "claude");
    gemini-cli = cli "gemini-cli" "gemini";
    codex = cli "codex" "codex";
    rustc.version = rust;
    stdenv.hostPlatform.system = "x86_64-linux";
    stdenv.buildPlatform.canExecute = _: true;

    callPackage = file: arguments:
      import file (builtins.intersectAttrs (builtins.functionArgs (import file)) (pkgs // { inherit lib; }) // arguments);
    rustPlatform = { inherit buildRustPackage; };
    formats.toml = { }: {
      type = tomlType;
      generate = name: toml: pkgs.writeText name (concatStringsSep "\n" (tomlPairs toml) + "\n") // { inherit toml; };
    };
    runCommand = name: { }: build name;
    writeText = name: write name "444" "";
    writeTextDir = path: write (baseNameOf path) "444" "/${path}";
    writeShellScript = name: script: write name "555" "" (withShebang script);
    writeShellScriptBin = name: script: write name "555" "/bin/${name}" (withShebang script);
  };
in
pkgs
