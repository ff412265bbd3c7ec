//! Each test changes one property of a correct unit and checks the finding.

use super::*;
use crate::accounts::fixture::{PASSWD, cast};
use crate::finding::FindingLevel;
use proptest::prelude::*;
use zeta_bft_config as config;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;

const AGENT: &str = "zeta-bft-agent@otto.service";

fn parts() -> BTreeMap<String, UnitRole> {
    let otto = PersonaId::new("otto").unwrap();
    [
        ("zeta-bft-warden.service", UnitRole::Warden),
        (AGENT, UnitRole::Of(DaemonRole::Agent(otto.clone()))),
        ("zeta-otto.service", UnitRole::Of(DaemonRole::Wrapper(otto))),
        ("k3s.service", UnitRole::K3s),
    ]
    .map(|(unit, part)| (unit.to_owned(), part))
    .into()
}

fn good() -> String {
    let unit = |id: &str, user: &str| {
        format!(
            "Id={id}\nLoadState=loaded\nUnitFileState=enabled\nNeedDaemonReload=no\nFragmentPath=/usr/lib/systemd/system/{id}\n\
             DropInPaths=\nUser={user}\nDynamicUser=no\nType=notify\nStartLimitIntervalUSec=0\nTimeoutStopUSec=10s\n\
             WatchdogUSec=0\nRestart=always\nAfter=dbus.socket basic.target network.target\nRequires=system.slice\n\
             PartOf=zeta-bft.target\n\n"
        )
    };
    unit("zeta-bft-warden.service", "zeta-bft-warden")
        + &unit(AGENT, "901")
        + &unit("zeta-otto.service", "zeta-otto")
        + &unit("k3s.service", "").replace("After=", "After=network-online.target ")
}

fn found(said: &str) -> Vec<(&'static str, FindingLevel, String)> {
    let section = check(&parts(), &parse_properties(said), &cast(), &Accounts::parse(PASSWD, ""));
    section.findings.into_iter().map(|finding| (finding.id, finding.level, finding.subject)).collect()
}

/// The findings after replacing `from` with `to` in one unit's properties.
fn changed(unit: &str, from: &str, to: &str) -> Vec<(&'static str, FindingLevel)> {
    let blocks: String = good()
        .split_inclusive("\n\n")
        .map(|block| {
            let its = block.starts_with(&format!("Id={unit}\n"));
            assert!(!its || block.contains(from), "{block}");
            if its { block.replace(from, to) } else { block.to_owned() }
        })
        .collect();
    found(&blocks)
        .into_iter()
        .map(|(id, level, subject)| {
            assert_eq!(subject, unit);
            (id, level)
        })
        .collect()
}

#[test]
fn the_shipped_units_have_no_findings() {
    assert_eq!(found(&good()), []);
}

#[test]
fn a_zeta_bft_unit_that_waits_for_k3s_or_the_network_is_an_error() {
    for (from, to) in [
        ("After=", "After=k3s.service "),
        ("After=", "After=network-online.target "),
        ("Requires=", "Requires=k3s-agent.service "),
        ("PartOf=", "BindsTo=k3s.service\nPartOf="),
        ("PartOf=", "PartOf=k3s.service "),
    ] {
        assert_eq!(changed(AGENT, from, to), [("unit-order", FindingLevel::Error)], "{to}");
    }
}

#[test]
fn a_unit_that_is_missing_masked_broken_or_disabled_is_found() {
    let loaded = "LoadState=loaded";
    assert_eq!(changed(AGENT, loaded, "LoadState=not-found"), [("unit-missing", FindingLevel::Error)]);
    assert_eq!(changed(AGENT, loaded, "LoadState=masked"), [("unit-masked", FindingLevel::Warning)]);
    assert_eq!(changed(AGENT, loaded, "LoadState=bad-setting"), [("unit-bad", FindingLevel::Error)]);
    assert_eq!(changed(AGENT, "=enabled", "=disabled"), [("unit-disabled", FindingLevel::Warning)]);
    assert_eq!(changed(AGENT, "=enabled", "=disabled\nWantedBy=zeta-bft.target"), []);
    assert_eq!(changed(AGENT, "NeedDaemonReload=no", "NeedDaemonReload=yes"), [("unit-stale", FindingLevel::Warning)]);
}

#[test]
fn a_personas_unit_whose_process_is_not_the_wrapper_needs_a_restart() {
    let with_pid =
        |pid: u32| format!("ActiveState=active\nMainPID={pid}\nExecStart=zeta-bft wrap --persona otto\nType=");

    let other_program = with_pid(std::process::id());
    assert_eq!(changed("zeta-otto.service", "Type=", &other_program), [("unit-not-adopted", FindingLevel::Error)]);
    assert_eq!(changed("zeta-otto.service", "Type=", &with_pid(0)), []);
}

#[test]
fn a_unit_that_systemctl_does_not_list_is_reported_as_unchecked_and_not_as_missing() {
    assert_eq!(changed(AGENT, "LoadState=loaded\n", ""), [("unit-unread", FindingLevel::Skipped)]);
    assert_eq!(
        found("").iter().filter(|(id, level, _)| (*id, *level) == ("unit-unread", FindingLevel::Skipped)).count(),
        4
    );
}

#[test]
fn a_unit_that_runs_as_the_wrong_user_is_an_error() {
    let persona = "zeta-otto.service";
    for to in ["User=", "User=zeta", "User=zeta-bft-otto", "User=0"] {
        assert_eq!(changed(persona, "User=zeta-otto", to), [("unit-user", FindingLevel::Error)], "{to}");
    }
    assert_eq!(changed(persona, "User=zeta-otto", "User=902"), []);
    assert_eq!(changed(persona, "DynamicUser=no", "DynamicUser=yes"), [("unit-user", FindingLevel::Error)]);
}

#[test]
fn unit_settings_that_hinder_repairs_are_reported() {
    assert_eq!(changed(AGENT, "Type=notify", "Type=simple"), [("unit-type", FindingLevel::Error)]);
    assert_eq!(changed(AGENT, "Type=notify", "Type=notify-reload"), []);
    assert_eq!(
        changed(AGENT, "StartLimitIntervalUSec=0", "StartLimitIntervalUSec=10s"),
        [("unit-start-limit", FindingLevel::Warning)]
    );
    for long in ["1min 30s", "infinity", "16s"] {
        let to = format!("TimeoutStopUSec={long}");
        assert_eq!(
            changed(AGENT, "TimeoutStopUSec=10s", &to),
            [("unit-stop-timeout", FindingLevel::Warning)],
            "{long}"
        );
    }
    assert_eq!(changed(AGENT, "TimeoutStopUSec=10s", "TimeoutStopUSec=15s"), []);
    assert_eq!(changed(AGENT, "Restart=always", "Restart=on-failure"), [("unit-restart", FindingLevel::Error)]);
    assert_eq!(
        changed("zeta-bft-warden.service", "Restart=always", "Restart=no"),
        [("unit-restart", FindingLevel::Error)]
    );
    assert_eq!(changed("zeta-otto.service", "Restart=always", "Restart=no"), []);
    assert_eq!(changed("k3s.service", "WatchdogUSec=0", "WatchdogUSec=1min"), [("k3s-watchdog", FindingLevel::Error)]);
    assert_eq!(
        changed("k3s.service", "WatchdogUSec=0", "WatchdogUSec=infinity"),
        [("k3s-watchdog", FindingLevel::Error)]
    );
}

#[test]
fn the_collector_must_be_running_only_if_k3s_is_configured() {
    let paths = zeta_bft_host::paths::Paths::below(std::path::Path::new("/tmp/x"));
    let of = |more: &str| {
        let text = zeta_bft_config::default_up_toml(false) + more;
        required_units(&zeta_bft_config::parse(&text, "node.toml", &paths).unwrap())
    };
    let unit = "zeta-bft-lookout.service";
    assert_eq!(of("").get(unit), None);
    let parts = of("[subjects.k3s]\nkind = \"k3s\"\n");
    assert_eq!(parts.get(unit), Some(&UnitRole::Lookout));
    let found = |state: &str| {
        let said = parse_properties(&format!("Id={unit}\n{state}\n"));
        let parts = BTreeMap::from([(unit.to_owned(), UnitRole::Lookout)]);
        let section = check(&parts, &said, &DaemonUsers::default(), &Accounts::none());
        section.findings.iter().map(|finding| (finding.id, finding.level)).collect::<Vec<_>>()
    };
    assert_eq!(found("LoadState=loaded\nActiveState=active"), []);
    assert_eq!(found("LoadState=loaded\nActiveState=failed"), [("lookout-away", FindingLevel::Warning)]);
    assert_eq!(found("LoadState=not-found"), [("unit-missing", FindingLevel::Error)]);
}

#[test]
fn each_unit_file_is_listed_once() {
    let said = parse_properties("Id=a\nFragmentPath=/u/a\nDropInPaths=/e/b /e/c\n\nId=b\nFragmentPath=/u/a\n");
    assert_eq!(unit_files(&said), ["/e/b", "/e/c", "/u/a"]);
}

proptest! {
    #[test]
    fn the_systemctl_parser_never_panics(said in "(Id|User|After|[a-z=\n 0-9é]){0,80}", text in any::<String>()) {
        let _ = (found(&said), parse_properties(&text), parse_time_span(&text));
    }
}

#[test]
fn the_template_unit_that_a_step_needs_depends_on_its_user() {
    for (step, template) in [
        ("action = 'run'\nargv = ['/bin/true']", "zeta-bft-rung@doctor.service"),
        ("action = 'run'\nargv = ['/bin/true']\nuser = 'persona'", "zeta-bft-user-rung@doctor.service"),
        ("action = 'rollback'", "zeta-bft-user-rung@doctor.service"),
    ] {
        let text = format!("{}\n[[personas.otto.ladder]]\n{step}\n", config::default_up_toml(false));
        let settings = config::parse(&text, "node.toml", &Paths::below("/d".as_ref())).unwrap();
        let templates: Vec<_> = required_units(&settings).into_keys().filter(|unit| unit.contains("rung@")).collect();
        assert_eq!(templates, [template], "{step}");
    }
}

#[test]
fn a_missing_executor_program_is_found() {
    let units = parse_properties(
        "Id=zeta-bft-hand.service\nExecStart={ path=/usr/bin/zeta-bft-root ; argv[]=zeta-bft-root hand }\n",
    );
    let tree = zeta_bft_host::ownership::fixture::Tree::new().file("/usr/bin/zeta-bft", "");
    assert_eq!(missing_executor_program(&tree.node(), &units), Some("/usr/bin/zeta-bft-root"));
    assert_eq!(missing_executor_program(&tree.file("/usr/bin/zeta-bft-root", "").node(), &units), None);
}
