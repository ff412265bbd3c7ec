//! Tests the repair steps that run as a chosen user: `rollback`, and `run` with a `user`.

use super::{complaint, paths, with};
use crate::parse;

#[test]
fn changing_the_user_of_a_repair_step_changes_the_policy_digest() {
    let digest = |user: &str| {
        let text = with(&format!("[[personas.otto.ladder]]\naction = 'run'\nargv = ['/bin/true']\n{user}"));
        parse(&text, "node.toml", &paths()).unwrap().policy.digest
    };
    assert_eq!(digest(""), digest("user = 'root'"));
    assert_eq!(digest("user = 'otto'"), digest("user = 'persona'"));
    assert_ne!(digest(""), digest("user = 'persona'"));
}

#[test]
fn invalid_uses_of_rollback_and_of_a_steps_user_are_rejected() {
    for (table, step, expected) in [
        ("personas.otto", "'run'\nargv = ['/bin/true']\nuser = 'lior'", "cannot run as `lior`"),
        ("personas.otto", "'run'\nargv = ['@rollback']", "must be an absolute path"),
        ("personas.otto", "'run'\nargv = ['/sbin/mkfs']\nuser = 'persona'", "is not allowed in a repair step"),
        ("personas.otto", "'rollback'\nuser = 'root'", "`user` belongs to `run`"),
        ("subjects.'otto/agent'", "'rollback'", "use it in [personas.NAME]"),
        ("subjects.'otto/agent'", "'run'\nargv = ['/bin/true']\nuser = 'persona'", "only steps in [personas.NAME]"),
    ] {
        let error = complaint(&with(&format!("[[{table}.ladder]]\naction = {step}\n")));
        assert!(error.contains(expected), "{step}: {error}");
    }
}
