//! Tests the NixOS options `zeta.guardPosts` and `zeta.guardPostScheduler`.

use crate::configuration::settings;
use crate::nix::{evaluate, node};

#[test]
fn guard_posts_get_units_a_user_and_a_valid_configuration() {
    let with = |model: &str| {
        node(&format!(
            r#"{{ zeta.bft.active = true;
              zeta.guardPosts.count = 4;
              zeta.guardPostScheduler = {{
                rotation = {{ interval = "12h"; dimensions = [ "persona" "tier" ]; }};
                failover.min_stay = "5m";
                personas.otto.preferences.model_lines = [ "anthropic" "openai" ];
                personas.nova = {{ prompt = "Check the disks."; preferences.model_lines = [ "openai" ]; }};
                modelLines.openai.tiers.high.model = "{model}";
              }}; }}"#
        ))
    };
    let node = with("large");
    let changed = with("larger");
    assert_eq!(node.failed(), [""; 0]);

    let policy = settings(&node.node_toml()).policy;
    let guarded: Vec<_> = policy.subjects.values().filter_map(|s| s.unit.strip_suffix(".service")).collect();
    let posts: Vec<_> = node.services().into_iter().filter(|name| name.starts_with("zeta-guard-post-")).collect();
    assert!(posts.len() == 4 && posts.iter().all(|post| guarded.contains(post)), "{posts:?} {guarded:?}");
    assert_eq!(node.0["settings"]["posts"]["rotation"]["interval"], "12h");

    let rollout = node.service("zeta-bft-rollout")["serviceConfig"]["ExecStart"].as_str().unwrap();
    for (kind, service) in [("post", "zeta-guard-post-4"), ("wrap", "zeta-lior")] {
        let generation = node.generation(service);
        assert!(rollout.contains(&format!("{kind},{service}.service,{generation},")), "{rollout}");
        assert_ne!(generation, changed.generation(service), "it reads the posts' tables");
    }
}

#[test]
fn guard_posts_are_off_by_default_and_need_a_count_of_three() {
    let plain = node("{ zeta.bft.active = true; }");
    assert!(!plain.node_toml().contains("posts") && plain.0["users"].get("zeta-bft-post").is_none());
    for (setting, message) in [
        ("zeta.guardPosts.count = 2;", "must be from 3 to 8"),
        ("zeta.guardPostScheduler.rotation = { };", "Set zeta.guardPosts.count"),
    ] {
        let node = evaluate(&format!("{{ zeta.bft.active = true; {setting} }}")).unwrap();
        assert!(matches!(node.failed()[..], [only] if only.contains(message)), "{:?}", node.failed());
    }
}
