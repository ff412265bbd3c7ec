//! The `[page]` configuration table: where pages are sent, and the files that hold those destinations' secrets.

pub use zeta_bft_backend::destination::{Destination, MAX_ALERTMANAGERS};

use hyper::Uri;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_backend::page::CommandSettings;
use zeta_bft_host::paths::{Manager, Paths};

/// The value in `node.toml` that means "read this URL from its secret file".
pub const SECRET: &str = "secret";

#[derive(Clone, Debug, Default)]
pub struct PageSettings {
    /// The address of each HTTP page destination, and of the heartbeat monitor.
    pub addresses: BTreeMap<Destination, Address>,
    /// The time between requests to the heartbeat URL, which tell an external monitor that this node is alive. `None`
    /// if no such URL is configured.
    pub heartbeat_interval: Option<Duration>,
    /// A file of CA certificates to trust in addition to the system's.
    pub ca: Option<PathBuf>,
    pub http_limit: Duration,
    pub command: Option<CommandSettings>,
    /// Whether the page command also runs when a problem is resolved.
    pub command_resolved: bool,
    /// Whether pages have the severity of their cause. Otherwise all are critical.
    pub severities: bool,
}

impl PageSettings {
    /// The destinations that receive pages. The heartbeat monitor is not one of them.
    pub fn destinations(&self) -> Vec<Destination> {
        let http = self.addresses.keys().copied().filter(|to| *to != Destination::Heartbeat);
        http.chain(self.command.as_ref().map(|_| Destination::Program)).collect()
    }
}

#[derive(Clone, Debug)]
pub enum Address {
    Public(Url),
    /// The URL is on line `line` (from 0) of a [`SecretFile`] that holds `lines` URLs. The file is read at each
    /// delivery.
    Secret {
        line: usize,
        lines: usize,
    },
}

/// An HTTP or HTTPS URL. Path and login can be secrets, so `Debug` leaves them out.
#[derive(Clone)]
pub struct Url {
    pub tls: bool,
    /// A DNS name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
    /// Host and port as written, for the `Host` header.
    pub authority: String,
    /// `USER:PASSWORD`, still percent-encoded.
    pub login: Option<String>,
    pub path: String,
    /// The query string, including the leading `?`; empty if there is none.
    pub query: String,
}

impl Url {
    /// Parses a URL. An error message continues the sentence "the URL ..." and never quotes the URL.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let uri: Uri = text
            .trim()
            .parse()
            .map_err(|_| "is not valid: write one URL, such as https://host:9093, without spaces")?;
        let tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err("must start with http:// or https://"),
        };
        let whole = uri.authority().map_or("", |authority| authority.as_str());
        let (login, authority) = whole.rsplit_once('@').map_or((None, whole), |(login, rest)| (Some(login), rest));
        let written_host = uri.host().unwrap_or_default();
        let host = written_host.trim_matches(['[', ']']);
        if rustls::pki_types::ServerName::try_from(host).is_err() {
            return Err("has no valid host name or IP address");
        }
        let port = match authority.strip_prefix(written_host) {
            Some("") => Some(if tls { 443 } else { 80 }),
            _ => uri.port_u16().filter(|port| *port != 0),
        };
        Ok(Self {
            tls,
            host: host.to_owned(),
            port: port.ok_or("must have a port from 1 to 65535, or none")?,
            authority: authority.to_owned(),
            login: login.map(str::to_owned),
            path: uri.path().to_owned(),
            query: uri.query().map(|query| format!("?{query}")).unwrap_or_default(),
        })
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls { "https" } else { "http" }, self.authority)
    }
}

/// A file that holds a URL or a token.
pub struct SecretFile {
    /// The path at which the operator stores the secret.
    pub source: PathBuf,
    /// The path that this process reads. Under systemd, it is the copy of `source` in `$CREDENTIALS_DIRECTORY`.
    /// Otherwise it is `source` itself.
    pub readable: PathBuf,
}

impl SecretFile {
    /// Locates a destination's secret file. `kind` is `url` or `token`.
    pub fn new(paths: &Paths, destination: Destination, kind: &str) -> Self {
        let name = format!("page-{}-{kind}", destination.key());
        let source = paths.keys().join(&name);
        let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|_| paths.manager() == Manager::Systemd);
        Self { readable: credentials.map_or_else(|| source.clone(), |dir| PathBuf::from(dir).join(name)), source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Inputs;
    use crate::settings::Settings;
    use crate::{checks, default_up_toml};
    use proptest::prelude::*;
    use zeta_bft_host::users::Users;
    use zeta_bft_settings::toml_source::Source;

    fn read(fragments: &[&str]) -> Result<(Settings, PageSettings), String> {
        let texts = [default_up_toml(false)].into_iter().chain(fragments.iter().map(ToString::to_string));
        let sources = texts.map(|text| Source { name: "page.toml".into(), text }).collect();
        let inputs = Inputs::new(sources).map_err(|error| error.to_string())?;
        let read = checks::settings(&inputs, &Paths::below("/x".as_ref()), &Users::OfThisMachine);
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
        assert_eq!(read(&files[..1]).unwrap().1.http_limit, Duration::from_secs(5));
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
            ("webhook = 'secret'\nheartbeat_interval = '1m'", "needs a `heartbeat`"),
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
        assert!(matches!(page.addresses[&Destination::Alertmanager(2)], Address::Secret { line: 1, lines: 2 }));
    }

    #[test]
    fn the_page_unit_and_the_nixos_module_pass_on_every_secret() {
        let unit = include_str!("../../../deploy/systemd/zeta-bft-page@.service");
        let options = include_str!("../../../deploy/nixos/options.nix");
        for to in Destination::all() {
            let kinds = [(to != Destination::Program).then_some("url"), to.takes_token().then_some("token")];
            for name in kinds.into_iter().flatten().map(|kind| format!("{}-{kind}", to.key())) {
                assert!(
                    unit.contains(&format!("LoadCredential=page-{name}:/etc/zeta-bft/keys/page-{name}\n")),
                    "{name}"
                );
                assert!(unit.contains(&format!("SetCredential=page-{name}:")), "{name}");
                assert!(options.contains(&format!("\"{name}\"")), "{name}");
            }
        }
    }

    #[test]
    fn a_url_is_split_into_its_parts() {
        let url = Url::parse("https://me:p%40ss@[::1]:8443/a/b?c=d#e").unwrap();
        assert_eq!((&*url.host, url.port, &*url.authority), ("::1", 8443, "[::1]:8443"));
        assert_eq!((url.login.as_deref(), &*url.path, &*url.query), (Some("me:p%40ss"), "/a/b", "?c=d"));
        let url = Url::parse("HTTPS://example.org").unwrap();
        assert_eq!((url.port, &*url.path), (443, "/"));
    }

    proptest! {
        #[test]
        fn parsing_any_text_gives_a_usable_url_or_an_error(text in "(https?://)?[a-c0-9:@/?#%. \\[\\]é-]{0,24}") {
            if let Ok(url) = Url::parse(&text) {
                prop_assert!(url.port != 0 && !url.host.is_empty() && !url.authority.contains('@'));
            }
        }
    }
}
