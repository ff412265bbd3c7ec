//! Tests that a tick gets, and can return, as much as docs/posts.md promises.

use super::*;
use serde_json::json;
use std::fs;

const KIB: usize = 1024;

/// Text of exactly `bytes` bytes, which must be a multiple of 8. It grows when it is escaped.
fn awkward(bytes: usize) -> String {
    "🔥\"\\\t\n".repeat(bytes / 8)
}

#[test]
fn a_full_memory_the_longest_rules_and_the_largest_token_reach_the_next_tick() {
    let directory = TestDir::new();
    let rules = "🔥\"\\@$".repeat(16 * KIB / 8);
    let token = "é\"\\".repeat(8 * KIB / 4);
    fs::write(directory.file("token"), &token).unwrap();
    fs::set_permissions(directory.file("token"), std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();

    // 64 files of 128 KiB in all, one of them of 64 KiB, and each with the longest name.
    let sizes = [64 * KIB, 2 * KIB].into_iter().chain([KIB; 62]);
    let files: Vec<_> =
        sizes.enumerate().map(|(n, bytes)| (format!("{n:02}{}", "é".repeat(79)), awkward(bytes))).collect();
    fs::create_dir(directory.file("full")).unwrap();
    for (name, text) in &files {
        fs::write(directory.file(&format!("full/{name}")), text).unwrap();
    }

    let script = r#"
        test -n "$(ls "$ZETA_BFT_MEMORY")" || { cp full/* "$ZETA_BFT_MEMORY"; exec date; }
        test ! -e brief || exec date
        cp -r "$ZETA_BFT_MEMORY" handed; printf %s "$OWN_TOKEN" >own-token; cp "$ZETA_BFT_BRIEF" new; mv new brief; date"#;
    let options = format!(
        "{}working_dir = '{}'\nidentity.rules = {}\nidentity.token = {{ file = '{}', env = 'OWN_TOKEN', model_lines = ['anthropic'] }}\n",
        tick(script, "700ms"),
        directory.path().display(),
        json!(rules),
        directory.file("token")
    );
    let node = directory.up(&Config::default().persona("otto", options).with("[posts]\n"), &[]);

    node.wait_until(PATIENCE, "a tick gets the memory", || !read(&node, "brief").is_empty());
    assert!(read(&node, "brief").contains(&rules));
    assert!(read(&node, "own-token") == token);
    for (name, text) in files {
        assert!(read(&node, &format!("handed/{name}")) == text, "{name}");
    }
}
