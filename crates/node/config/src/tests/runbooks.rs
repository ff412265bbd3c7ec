//! Tests valid and invalid `[runbooks.NAME]` tables, and the catalogue of built-in k3s runbooks.

use super::{NODE_USERS, complaint, paths, users, with};
use crate::{Settings, parse, parse_files};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_host::paths::Paths;
use zeta_bft_k3s::settings::rules::RuleTable;
use zeta_bft_runbooks::catalogue::ENTRIES;
use zeta_bft_runbooks::hints::{hint_for_crash_loop, hint_for_fault, hint_for_warning};
use zeta_bft_runbooks::settings::RunbookSettings;

const K3S: &str = "[subjects.k3s]\nkind = 'k3s'\ndata_dir = '/srv/k3s'\npod_namespaces = ['shop']\n\
                   credential = { certificate = '/c.crt', key = '/c.key' }\n";
const OWN: &str =
    "[runbooks.own]\nsubject = 'k3s'\ndescription = 'Fix it.'\ncheck = ['/bin/check']\nrun = ['/bin/fix']\n";

fn read(tables: &str) -> Vec<RunbookSettings> {
    parse(&with(&format!("{K3S}{tables}")), "node.toml", &paths()).unwrap_or_else(|error| panic!("{error}")).runbooks
}

fn workloads(list: &str) -> String {
    format!("[runbooks.restart-workload]\nworkloads = [{list}]\n")
}

#[test]
fn each_catalogue_entry_matches_its_script_and_the_fault_table() {
    for entry in ENTRIES {
        let name = entry.name;
        let variant_of = ["-minor", "-previous", "-any"].iter().find_map(|suffix| name.strip_suffix(suffix));
        let table =
            if name == "restart-workload" { workloads("'shop/Deployment/web'") } else { format!("[runbooks.{name}]") };
        let settings = read(&table).remove(0);
        assert_eq!(settings.run[1..5], ["run", name, "k3s.service", "/srv/k3s"]);
        let needs_approval = variant_of.is_some() || name == "roll-back-token";
        assert_eq!(settings.runbook.chosen_by, if needs_approval { ChosenBy::Operator } else { ChosenBy::Check });
        let file =
            format!("{}/../../../deploy/k3s/runbooks/{}.sh", env!("CARGO_MANIFEST_DIR"), variant_of.unwrap_or(name));
        let script = std::fs::read_to_string(file).unwrap();
        assert_eq!(script.contains("\nundo()"), !settings.runbook.undo.is_empty(), "{name}");
        assert_eq!(script.contains("\nremember()"), !settings.remember.is_empty(), "{name}");
        assert!(entry.fixable_rules().all(|rule| RuleTable::built_in().row(rule).is_some()), "{name}");
    }
}

#[test]
fn the_rollback_of_the_configuration_waits_ten_minutes_and_offers_other_edits_for_approval() {
    for more in ["", "[runbooks.roll-back-config-any]"] {
        let [automatic, any] = &read(&format!("[runbooks.roll-back-config]\n{more}"))[..] else { panic!("{more}") };
        assert_eq!(automatic.check[5], "unedited_for=600");
        assert_eq!([&any.check[2], &any.run[2], &any.runbook.undo[2]], ["roll-back-config-any"; 3]);
        assert_eq!(any.runbook.chosen_by, ChosenBy::Operator);
    }
}

#[test]
fn a_runbook_with_run_is_the_operators_own_even_under_a_catalogue_name() {
    let all = read(&OWN.replace("own", "prune-images"));
    assert_eq!((all[0].run[0].as_str(), all[0].runbook.chosen_by), ("/bin/fix", ChosenBy::Operator));
    assert!(!ENTRIES.iter().any(|entry| entry.is_enabled(&all)));
}

#[test]
fn each_workload_becomes_a_runbook_with_a_short_unique_name() {
    let long = "x".repeat(250);
    let all =
        read(&workloads(&format!("'shop/StatefulSet/{long}a', 'shop/StatefulSet/{long}b', 'shop/Deployment/web'")));
    assert_eq!(all[0].runbook.name, "restart-shop.deployment.web");
    assert_eq!(all[0].warning, Some((Cause::Workload, "shop/Deployment/web".into())));
    assert_eq!([all[1].runbook.name.len(), all[2].runbook.name.len()], [64, 64]);
}

#[test]
fn an_invalid_runbook_is_refused_with_the_reason() {
    let many: Vec<_> = (0..33).map(|number| format!("'shop/Deployment/web{number}'")).collect();
    let second = "[subjects.edge]\nkind = 'k3s'\nunit = 'k3s-edge.service'\n";

    for (tables, expected) in [
        (OWN.replace("own", "Own"), "runbook name"),
        (OWN.replace("own", "none"), "choose another name"),
        (OWN.replace("'k3s'", "'k3z'"), "unknown subject `k3z`"),
        (OWN.replace("run =", "undo ="), "has no `run`"),
        (OWN.replace("check =", "undo ="), "has no `check`"),
        (OWN.replace("Fix it.", " "), "must be one line"),
        (OWN.replace("/bin/fix", "fix"), "absolute path"),
        (OWN.replace("'/bin/fix'", ""), "the command is empty"),
        (OWN.replace("/bin/fix", "/sbin/mkfs"), "is not allowed"),
        (format!("{OWN}chosen_by = 'check'"), "without an undo needs the operator"),
        (format!("{OWN}chosen_by = 'model'"), "did you mean `models`?"),
        (format!("{OWN}user = 'persona'"), "is not a persona"),
        (format!("{OWN}verify = '2h'"), "out of range"),
        (format!("{OWN}undo = ['/{}']", "x".repeat(3000)), "put it in a script"),
        (format!("{OWN}workloads = []"), "`workloads` belongs"),
        ("[runbooks.prune-image]".into(), "did you mean `prune-images`?"),
        ("[runbooks.prune-images]\ncheck = ['/bin/true']".into(), "is built in"),
        ("[runbooks.prune-images]\nsubject = 'otto'".into(), "unknown k3s subject"),
        ("[runbooks.prune-images]\nworkloads = ['shop/Deployment/web']".into(), "`workloads` belongs"),
        (format!("{second}[runbooks.prune-images]"), "one of edge, k3s"),
        ("[runbooks.roll-back-k3s-minor]\nchosen_by = 'models'".into(), "only the operator"),
        (workloads(""), "needs a list"),
        (workloads("'shop/web'"), "invalid workload"),
        (workloads("'shop/Pod/web'"), "invalid workload"),
        (workloads("'shop/Deployment/--all'"), "invalid workload"),
        (workloads("'other/Deployment/web'"), "`pod_namespaces`"),
        (workloads("'shop/Deployment/web', 'shop/Deployment/web'"), "twice"),
        (workloads(&many.join(",")), "too many runbooks"),
    ] {
        let said = complaint(&with(&format!("{K3S}{tables}")));
        assert!(said.contains(expected), "{tables}\n{said}");
    }

    assert!(complaint(&with("[runbooks.prune-images]")).contains("needs a k3s subject"));
}

#[test]
fn a_hint_names_the_fitting_runbooks_and_says_whether_they_are_on() {
    let on = read(&format!("[runbooks.prune-images]\n{}", workloads("'shop/Deployment/web'")));
    assert_eq!(hint_for_warning(Cause::EvictionNear, "node memory near", &on), None);
    let disk = hint_for_warning(Cause::EvictionNear, "/var bytes near", &on).unwrap();
    assert!(disk.starts_with("prune-images is on") && disk.contains("add [runbooks.vacuum-journal]"), "{disk}");
    assert_eq!(hint_for_fault("disk-full", true, &on), Some(disk));
    assert!(hint_for_fault("crash-loop", true, &on).unwrap().starts_with("roll-back-k3s may help, but is off: add"));
    assert_eq!(hint_for_fault("crash-loop", false, &on), None);
    let workload = |name| hint_for_crash_loop(name, &on).unwrap_or_default();
    assert!(workload("shop/Deployment/web").starts_with("restart-shop.deployment.web is on"));
    assert!(workload("shop/Deployment/web2").contains("list shop/Deployment/web2"));
    assert_eq!(workload("shop/Job/web"), "");
    assert_eq!(hint_for_warning(Cause::Workload, "shop/Deployment/web", &on), None);
}

#[test]
fn the_page_about_a_changed_token_says_where_a_copy_is_kept() {
    let hint = |tables| hint_for_fault("bootstrap-differs", false, &read(tables)).unwrap();
    let place = "Look for the last healthy token in /var/lib/zeta-bft-runbooks/k3s.service. roll-back-token ";

    assert!(hint("").starts_with("roll-back-token may help, but is off: add"));
    assert!(hint("[runbooks.restore-token]").starts_with(&format!("{place}can restore it, but is off")));
    assert!(hint("[runbooks.roll-back-token]").starts_with(&format!("{place}is on")));
}

#[test]
fn air_gapped_reaches_the_commands_of_prune_images_only_if_it_is_set() {
    let unset = read("[runbooks.prune-images]").remove(0);
    let set = read("[runbooks.prune-images]\nair_gapped = false").remove(0);

    assert_eq!(set.check[unset.check.len()..], ["air_gapped=false"]);
    assert_eq!(set.run[unset.run.len()..], ["air_gapped=false"]);
    assert!(complaint(&with("[runbooks.vacuum-journal]\nair_gapped = false")).contains("`air_gapped` belongs"));
}

fn node_settings(tables: &str) -> Settings {
    parse_files(&[("node.toml", &with(&format!("{K3S}{tables}")))], &Paths::system(), &users(NODE_USERS)).unwrap()
}

/// The names of the runbooks that are on, and of those whose copies are saved, on a node with systemd.
fn on_node(tables: &str) -> (Vec<String>, Vec<String>) {
    let settings = node_settings(tables);
    let names = |all: Vec<RunbookSettings>| all.into_iter().map(|settings| settings.runbook.name).collect();
    (names(settings.runbooks), names(settings.copying_runbooks))
}

#[test]
fn a_guarded_k3s_has_its_default_runbooks_and_the_copies_for_its_rollbacks() {
    let mut defaults = vec![
        "reset-certificate-cache",
        "restore-cni-config",
        "restore-host-ports",
        "restore-node-password",
        "restore-token",
        "resync-kube-proxy",
    ];
    let (enabled, copying) = on_node("");
    assert_eq!(enabled, defaults);
    assert_eq!(copying, ["restore-node-password", "restore-token", "roll-back-k3s", "roll-back-config"]);

    let (enabled, copying) = on_node("[runbooks]\nrestore-token.enabled = false\nroll-back-k3s.enabled = false");
    defaults.retain(|name| *name != "restore-token");
    assert_eq!(enabled, defaults);
    assert_eq!(copying, ["restore-node-password", "roll-back-config", "roll-back-token"]);
}

#[test]
fn a_default_runbook_yields_to_the_file() {
    let own = OWN.replace("runbooks.own", "runbooks.restore-token");
    assert_eq!(node_settings(&own).runbooks[4].run, ["/bin/fix"]);

    let many: Vec<_> = (0..31).map(|number| OWN.replace("own", &format!("own-{number}"))).collect();
    assert_eq!(on_node(&many.concat()).0.len(), 32);
    assert_eq!(on_node("[subjects.second]\nkind = 'k3s'\nunit = 'second.service'").0.len(), 6);
}
