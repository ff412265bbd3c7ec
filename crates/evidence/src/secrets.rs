//! Masks a line of evidence. This is stricter than the masking of pages, because whole logs leave the node.

use regex::Regex;
use std::cmp::Reverse;
use std::sync::LazyLock;
use zeta_bft_untrusted as untrusted;

pub(crate) const MASK: &str = "[masked]";
/// A shorter known value would also match ordinary words and numbers.
const MIN_LENGTH: usize = 6;
const MIN_RANDOM_LENGTH: usize = 12;
/// A value that starts like this only says where a secret is kept.
const PATH_STARTS: [&str; 5] = ["/etc/", "/var/", "/run/", "/srv/", "/opt/"];

/// Each pattern's one or two groups are kept, and the rest of its match is masked.
const PATTERNS: [&str; 15] = [
    // kine logs the arguments of a statement, which can be a Kubernetes Secret.
    r"(Slow SQL(?: \([^)]*\))*).*",
    r#"(msg="(?:TX )?(?:QUERY|EXEC) ).*"#,
    // The runtime and the kubelet quote a container's command, environment and probe output, with Secrets filled in.
    r#"(\bexec: \\*").*?(: (?:no such file|permission denied|executable file not found)|$)"#,
    r"(\bcmd=|\bexecCommand=|\boutput=|\bwith command |&Container\{|\bsetenv|\bsubPath ).*",
    // systemd quotes a line that it cannot parse.
    r"(?i)(invalid (?:environment (?:assignment|variable)|syntax, ignoring)).*",
    // A line of a YAML or INI file.
    r#"(?i)^([\s>-]*[\w.-]*(?:token|passw(?:or)?d|secret|key|key-data|auth)(?:: | = ))\S+$"#,
    r#"(?i)((?:passw(?:or)?d|secret|token|_key) = |\b(?:set-)?cookie: ).+"#,
    r#"(?i)((?:_key|joinkey|authkey|_pass|\bpass|pwd|credentials?|signature|\bsig)=|"(?:auth|private_?key)\\?": ?\\?"|hooks\.slack\.com/|/api/webhooks/)[^\s"&\\]+"#,
    // Headers, and the tokens of Tailscale, Slack, GitLab, Vault, Stripe and Telegram.
    r"(?i)(\bx-[a-z-]*(?:key|token|secret): )\S+",
    r"(\b(?:tskey-|xox[a-z]-|glpat-|hvs\.|[sr]k_live_|bot\d{6,}:))[\w-]+",
    // Command lines, SQL and XML.
    r"(\s(?:-u ?|--user[ =])[^\s:]+:|\b(?:mysql|mariadb)\w* (?:.* )?-p|\bsshpass -p ?)\S+",
    r"(?i)(\b(?:password|identified by) ')[^']+",
    r"(?i)(<\w*(?:password|secret|token|apikey)>)[^<]+",
    // `user:password@host`, but not `image:tag@sha256:digest`.
    r#"((?:^|[\s="'])[\w.-]+:)[^\s/"']+(@[\w.-]+(?::\d{1,5})?(?:$|[\s/"',]|: ))"#,
    // PEM in base64, as in a kubeconfig.
    r"()LS0tLS1CRUdJTi[A-Za-z0-9+/=]+",
];

static COMPILED: LazyLock<[Regex; PATTERNS.len()]> = LazyLock::new(|| PATTERNS.map(pattern));
static SECRET_NAME: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?i)token|pass|pwd|secret|key|credential|auth($|[^o])|dsn|cookie|salt|webhook"));
static URL_PASSWORD: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?:://[^:/@]*:|^[\w.-]+:\b)(.+)@"));
static FILE_NAME: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)(file|path|dir|directory)$"));

pub(crate) fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a fixed, valid pattern")
}

/// The secret values of a subject's configuration, longest first. A log can quote them in a form that no pattern knows.
#[derive(Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    /// Remembers the secret in a setting, if it has one.
    pub(crate) fn learn(&mut self, name: &str, value: &str) {
        if let Some(found) = URL_PASSWORD.captures(value).filter(|_| !value.contains("@sha256:")) {
            self.add(&found[1]);
        }

        if SECRET_NAME.is_match(name) && !FILE_NAME.is_match(name) {
            self.add(value);
            // A k3s token ends in `:PASSWORD`.
            self.add(value.rsplit(':').next().unwrap_or_default());
        } else if let Some((name, value)) = value.split_once('=').filter(|(name, _)| SECRET_NAME.is_match(name))
            && !FILE_NAME.is_match(name)
        {
            self.add(value);
        }
    }

    /// Remembers a value that looks generated, whatever its name: one long word with both letters and digits.
    pub(crate) fn learn_if_random(&mut self, value: &str) {
        let is_word =
            value.chars().all(|c| c.is_ascii_alphanumeric() || "+/=_-".contains(c)) && !value.starts_with('/');
        let is_mixed = value.contains(char::is_alphabetic) && value.contains(char::is_numeric);
        if is_word && is_mixed && value.len() >= MIN_RANDOM_LENGTH {
            self.add(value);
        }
    }

    fn add(&mut self, value: &str) {
        if PATH_STARTS.iter().any(|start| value.starts_with(start)) {
            return;
        }

        self.0.extend(value.lines().map(str::trim).filter(|line| line.len() >= MIN_LENGTH).map(str::to_owned));
        self.0.sort_by_key(|secret| Reverse(secret.len()));
    }

    /// `text` as one printable line without secrets.
    pub(crate) fn mask(&self, text: &str) -> String {
        let mut line = printable(text);

        // A pattern could match only a part of a value with punctuation, so those go first. A plain word goes last,
        // because it could be the word that a pattern looks for.
        let (words, others): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|secret| secret.chars().all(char::is_alphabetic));
        line = others.into_iter().fold(line, |line, secret| mask_value(&line, secret));

        line = untrusted::mask::mask(&line).into_owned();
        for pattern in COMPILED.iter() {
            line = pattern.replace_all(&line, format!("${{1}}{MASK}${{2}}")).into_owned();
        }
        words.into_iter().fold(line, |line, secret| mask_value(&line, secret)).replace(PLACEHOLDER, MASK)
    }
}

/// Stands for a known value while the patterns run. They would stop at the bracket of [`MASK`].
const PLACEHOLDER: &str = "\u{1a}";

pub(crate) fn printable(text: &str) -> String {
    untrusted::plain(text).replace(untrusted::is_invisible, "").replace(['\n', '\r', '\u{2028}', '\u{2029}'], " ")
}

/// Masks `secret`, even where an agent has already shortened the line in the middle of it.
fn mask_value(line: &str, secret: &str) -> String {
    let line = line.replace(secret, PLACEHOLDER);
    let Some((before, after)) = line.rsplit_once('…') else { return line };
    let mut starts = (MIN_LENGTH..secret.len()).rev().filter_map(|length| secret.get(..length));
    match starts.find_map(|start| before.strip_suffix(start)) {
        Some(kept) => format!("{kept}{PLACEHOLDER}…{after}"),
        None => line,
    }
}
