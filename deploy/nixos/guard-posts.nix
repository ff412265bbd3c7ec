# Guard posts: their options, and what zeta-bft.nix adds to a node that has them. See docs/posts.md.
{ config, lib, toml }:

let
  inherit (lib) filterAttrs mapAttrs mkOption optionalAttrs types;

  inherit (config.zeta.guardPosts) count;
  scheduler = config.zeta.guardPostScheduler;
  on = count != null;

  nullable = type: description: mkOption { type = types.nullOr type; default = null; inherit description; };
  tables = example: description: mkOption { type = types.attrsOf toml.type; default = { }; inherit example description; };
  withoutNull = filterAttrs (_: value: value != null);
  failover = withoutNull scheduler.failover;
in
{
  inherit on;
  numbers = if on then builtins.genList (index: toString (index + 1)) count else [ ];

  options.guardPosts.count = nullable types.int "The number of guard posts, from 3 to 8. With null, each persona stays with its own vendor.";
  options.guardPostScheduler = {
    rotation = nullable
      (types.submodule {
        options = {
          interval = nullable types.str "The time between two rotations. The default is 1d.";
          dimensions = nullable (types.listOf (types.enum [ "persona" "model_line" "tier" "harness" ]))
            "What rotates. The default is the persona.";
          policy = nullable (types.enum [ "round-robin" "random" "least-recently-used" ])
            "How the next value is chosen. The default is round-robin.";
        };
      })
      "Rotation of assignments. With null, they are static.";
    failover = {
      retry = nullable types.str "The first cool-down after a vendor fails. The default is 1m.";
      retry_max = nullable types.str "The longest cool-down. The default is 15m.";
      min_stay = nullable types.str "How long a persona stays where it failed over to. The default is 10m.";
      wait_out = nullable types.str "A rate limit that resets within this time causes no failover. The default is 1m.";
    };
    personas = tables { otto.preferences.model_lines = [ "anthropic" "openai" ]; }
      "Keys added to [personas.NAME]: preferences, compatibility, identity and limits. A new name is a persona without a member.";
    modelLines = tables { openai.tiers.high.model = "gpt-5"; } "The [model_lines.NAME] tables: tiers, harnesses and limits.";
  };

  assertions = [
    {
      assertion = !on || (count >= 3 && count <= 8);
      message = "zeta.guardPosts.count = ${toString count} must be from 3 to 8.";
    }
    {
      assertion = on || (scheduler.rotation == null && failover == { } && scheduler.personas == { } && scheduler.modelLines == { });
      message = "zeta.guardPostScheduler has no effect without guard posts. Set zeta.guardPosts.count = 3.";
    }
  ];

  # node.toml with the posts' tables.
  extend = settings: settings // optionalAttrs on ({
    posts = { inherit count; }
      // optionalAttrs (scheduler.rotation != null) { rotation = withoutNull scheduler.rotation; }
      // optionalAttrs (failover != { }) { inherit failover; };
    personas = settings.personas // mapAttrs (name: keys: (settings.personas.${name} or { }) // keys) scheduler.personas;
  } // optionalAttrs (scheduler.modelLines != { }) { model_lines = scheduler.modelLines; });

  users = optionalAttrs on {
    zeta-bft-post = { isSystemUser = true; group = "zeta-bft-post"; description = "zeta-bft guard posts"; };
  };
}
