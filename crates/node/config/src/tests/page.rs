//! Tests the `[page]` table.

use crate::Inputs;
use crate::settings::Settings;
use crate::{checks, default_up_toml};
use std::time::Duration;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::Users;
use zeta_bft_paging::destination::Destination;
use zeta_bft_paging::settings::{DestinationAddress, PageSettings};
use zeta_bft_settings::toml_source::SourceFile;

fn read(fragments: &[&str]) -> Result<(Settings, PageSettings), String> {
    let texts = [default_up_toml(false)].into_iter().chain(fragments.iter().map(ToString::to_string));
    let sources = texts.map(|text| SourceFile { name: "page.toml".into(), text }).collect();
    let inputs = Inputs::new(sources).map_err(|error| error.to_string())?;
    let read = checks::build_settings(&inputs, &Paths::below("/x".as_ref()), &Users::OfThisMachine);
    read.map(|settings| (settings.clone(), settings.page)).map_err(|error| error.to_string())
}

#[test]
fn page_destinations_merge_across_files_and_do_not_change_the_policy_digest() {
    let files = [
        "[page]\nwebhook = 'secret'\nlimit = '5s'",
        "[page]\ncommand = ['/bin/true']",
        "page.alertmanager = 'http://a'",
    ];
    let (settings, page) = read(&files).unwrap();
    assert_eq!(page.destinations(), [Destination::Alertmanager(0), Destination::Webhook, Destination::Program]);
    assert_eq!(settings.page.command.unwrap().limit, Duration::from_secs(60));
    assert_eq!(settings.policy, read(&[]).unwrap().0.policy);
    assert_eq!(read(&files[..1]).unwrap().1.http_timeout, Duration::from_secs(5));
}

#[test]
fn errors_about_an_invalid_page_table_do_not_leak_secret_urls() {
    for (table, expected) in [
        ("", "needs a destination"),
        ("alertmanager = []", "must list 1 to 8 URLs"),
        ("alertmanager = 9093", "a URL or a list of URLs"),
        ("alertmanager = ['http://a', 'hunter2']", "the `alertmanager-2` URL must start with http://"),
        ("slack = 'https://a/hunter2'", "put the URL in keys/page-slack-url"),
        ("discord = 'https://a/hunter2'", "put the URL in keys/page-discord-url"),
        ("telegram = 'https://a/hunter2'", "put the URL in keys/page-telegram-url"),
        ("pagerduty = 'hunter2'", "must start with http://"),
        ("webhook = 'secret'\nheartbeat_interval = '2m'", "needs a `heartbeat`"),
        ("heartbeat = 'secret'\nheartbeat_interval = '0s'", "out of range"),
        ("webhook = ''", "page.toml:2: the `webhook` URL is not valid"),
        ("webhook = 'https://a/hunter2 x'", "is not valid"),
        ("alertmanager = 'hunter2:9093'", "must start with http://"),
        ("webhook = 'ftp://a/hunter2'", "must start with http://"),
        ("webhook = 'http://a:99999/hunter2'", "URL"),
        ("webhook = 'http://a:0/hunter2'", "port from 1 to 65535"),
        ("webhook = 'https://me:hunter2@a/'", "put the URL in keys/page-webhook-url"),
        ("webhook = 'secret'\nca = 'ca.pem'", "absolute path"),
        ("webhook = 'secret'\ncommand_resolved = true", "needs a `command`"),
        ("webhook = 'secret'\ncommand_digest = true", "needs a `command`"),
        ("ntfy = 'secret'\nwebhook_digest = true", "needs a `webhook`"),
    ] {
        let error = read(&[&format!("[page]\n{table}")]).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{table}: {error}");
    }
}

#[test]
fn each_alertmanager_is_a_page_destination_but_the_heartbeat_is_not() {
    let (_, page) = read(&["[page]\nheartbeat = 'secret'"]).unwrap();
    assert_eq!((page.destinations(), page.heartbeat_interval), (vec![], Some(Duration::from_secs(60))));
    let (_, page) = read(&["[page]\nalertmanager = ['secret', 'http://a', 'secret']"]).unwrap();
    let names = serde_json::to_string(&page.destinations()).unwrap();
    assert_eq!(names, r#"["alertmanager","alertmanager-2","alertmanager-3"]"#);
    assert_eq!(serde_json::from_str::<Vec<Destination>>(&names).unwrap(), page.destinations());
    assert!(matches!(page.addresses[&Destination::Alertmanager(2)], DestinationAddress::Secret { line: 1, lines: 2 }));
}

#[test]
fn the_page_unit_and_the_nixos_module_pass_on_every_secret() {
    let unit = include_str!("../../../../../deploy/systemd/zeta-bft-pager-secrets@.service");
    let options = include_str!("../../../../../deploy/nixos/options.nix");
    for to in Destination::all() {
        let kinds = [(to != Destination::Program).then_some("url"), to.takes_token().then_some("token")];
        for name in kinds.into_iter().flatten().map(|kind| format!("{}-{kind}", to.config_key())) {
            assert!(unit.contains(&format!("LoadCredential=page-{name}:/etc/zeta-bft/keys/page-{name}\n")), "{name}");
            assert!(unit.contains(&format!("SetCredential=page-{name}:")), "{name}");
            assert!(options.contains(&format!("\"{name}\"")), "{name}");
        }
    }
}

#[test]
fn the_digests_time_is_checked_even_without_a_destination() {
    for (written, time) in [("00:00", "00:00:00"), ("8:05", "08:05:00"), ("23:59", "23:59:00")] {
        let (_, page) = read(&[&format!("page_digest = '{written}'"), "page.ntfy = 'secret'"]).unwrap();
        assert_eq!(page.digest_time.unwrap().to_string(), time);
    }
    for written in ["", "8", "24:00", "08:60", "8:00 pm", "08:00Z", "08:00:00"] {
        let error = read(&[&format!("page_digest = '{written}'")]).unwrap_err();
        assert!(error.contains("must be a local time"), "{written}: {error}");
    }
}

#[test]
fn severities_reach_the_warden_even_without_a_destination() {
    let (_, page) = read(&["page_severities = true"]).unwrap();
    assert!(page.routes().has_severities);
}
