//! Tests the users of wrappers, agents and units, and the rule against sharing a user.

use super::{GOOD, NODE_USERS, complaint, paths, users, with};
use crate::{Settings, parse, parse_files};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::{Account, Users};

fn on_a_node(text: &str) -> Result<Settings, String> {
    parse_files(&[("node.toml", text)], &Paths::system(), &users(NODE_USERS)).map_err(|error| error.to_string())
}

#[test]
fn wrappers_and_agents_default_to_their_own_users_and_other_units_to_any_user() {
    let settings =
        on_a_node(&with("[subjects.tunnel]\nkind = \"unit\"\nunit = \"t.service\"\n[subjects.k3s]\nkind = \"k3s\"\nuser = \"zeta-bft-page\"\n")).unwrap();
    let uid = |name: &str| settings.policy.subjects[&SubjectName::new(name).unwrap()].uid;
    assert_eq!(
        (uid("lior"), uid("lior/agent"), uid("vera"), uid("vera/agent")),
        (Some(902), Some(903), Some(906), Some(907))
    );
    assert_eq!((uid("tunnel"), uid("k3s")), (None, Some(901)));
    assert!(settings.isolation);
    let below_a_directory =
        parse(&with("[subjects.\"otto/agent\"]\nuser = \"nobody-of-this-name\"\n"), "node.toml", &paths()).unwrap();
    assert!(below_a_directory.policy.subjects.values().all(|subject| subject.uid.is_none()));
}

#[test]
fn a_missing_user_or_both_user_and_uid_give_an_error_with_location_and_fix() {
    let otto = |more: &str| GOOD.replace("[\"claude\"]\n", &format!("[\"claude\"]\n{more}"));
    assert_eq!(
        on_a_node(&otto("user = \"zeta-ottto\"\n")).unwrap_err(),
        "node.toml:7:8: user `zeta-ottto` does not exist\n  7 | user = \"zeta-ottto\"\n    |        ^^^^^^^^^^^^ \
         run `systemd-sysusers` to create the users in /usr/lib/sysusers.d/zeta-bft.conf, or set user = \"NAME\""
    );
    assert!(
        on_a_node(&GOOD.replace("otto]", "otta]"))
            .unwrap_err()
            .starts_with("node.toml:4:11: user `zeta-otta` does not exist\n  4 | [personas.otta]")
    );
    assert!(
        on_a_node(&otto("uid = 1\nuser = \"zeta-otto\"\n"))
            .unwrap_err()
            .starts_with("node.toml:8:8: both user = \"zeta-otto\" and uid = 1 are set: remove one of them")
    );
    assert!(complaint(&otto("uid = 1\nuser = \"x\"\n")).contains("remove one of them"), "below a directory as well");
}

#[test]
fn sharing_a_wrapper_or_agent_uid_needs_allow_shared_uid() {
    let otto = |more: &str| GOOD.replace("[\"claude\"]\n", &format!("[\"claude\"]\n{more}"));
    for (text, place, both) in [
        (otto("user = \"zeta-lior\"\n"), "node.toml:7:8: ", "lior and otto both run as uid 902"),
        (otto("uid = 907\n"), "node.toml: ", "otto and vera/agent both run as uid 907"),
        (otto("uid = 0\n"), "node.toml:7:7: ", "root and otto both run as uid 0"),
        (otto("user = \"zeta-bft-warden\"\n"), "node.toml:7:8: ", "the warden and otto both run as uid 900"),
        (otto("user = \"zeta-bft-page\"\n"), "node.toml:7:8: ", "the pager and otto both run as uid 901"),
        (
            with("[subjects.\"otto/agent\"]\nuser = \"zeta-otto\"\n"),
            "node.toml:14:8: ",
            "otto and otto/agent both run as uid 904",
        ),
        (
            with("[subjects.tunnel]\nkind = \"unit\"\nunit = \"t.service\"\nuser = \"zeta-vera\"\n"),
            "node.toml: ",
            "tunnel and vera both run as uid 906",
        ),
    ] {
        let found = on_a_node(&text).unwrap_err();
        assert!(found.starts_with(&format!("{place}{both}: ")) && found.contains("allow_shared_uid = true"), "{found}");

        let allowed = on_a_node(&format!("allow_shared_uid = true\n{text}")).unwrap();
        assert!(!allowed.isolation, "{text}");
        assert!(parse(&text, "node.toml", &paths()).is_ok(), "below a directory nothing is looked up");
    }

    assert!(on_a_node(&format!("allow_shared_uid = false\n{GOOD}")).unwrap().isolation);
}

#[test]
fn the_policy_digest_covers_uids_not_user_names() {
    let digest = |text: &str| on_a_node(text).unwrap().policy.digest;
    let page = |written: &str| with(&format!("[subjects.k3s]\nkind = \"k3s\"\n{written}\n"));
    assert_eq!(digest(&page("user = \"zeta-bft-page\"")), digest(&page("uid = 901")));
    assert_ne!(digest(&page("uid = 77")), digest(&page("uid = 901")));
    let moved = Users::Only(
        [("zeta-bft-vera", 990)]
            .into_iter()
            .chain(NODE_USERS[..7].iter().copied().zip(900..))
            .map(|(name, id)| (name.to_owned(), Account { uid: id, gid: id }))
            .collect(),
    );
    let elsewhere = parse_files(&[("node.toml", GOOD)], &Paths::system(), &moved).unwrap().policy.digest;
    assert_ne!(elsewhere, digest(GOOD));
}
