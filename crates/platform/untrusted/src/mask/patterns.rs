//! Finds secrets by their shape or by the text around them.
//!
//! A pattern is compiled only once a line has one of its keywords, so most daemons never compile any.

use super::{prefix_while, range_in, shapes};
use regex::bytes::{Regex, RegexBuilder};
use std::sync::OnceLock;

/// Each entry has keywords in lower case, and a pattern whose groups are the secrets.
const PATTERNS: &[(&[&str], &str)] = &[
    // A private key, complete or truncated.
    (&["private key"], r"-----BEGIN [A-Z0-9 ]*PRIVATE KEY(?: BLOCK)?-----(.*)"),
    // A k3s token, `K10<CA hash>::<user>:<secret>`, or its tail without the hash.
    (&["k1"], r#"\b(K1[0-9][0-9A-Fa-f]{8,}(?:::[^\s"'`\\,;()<>]*)?)"#),
    (&["::server:", "::node:", "::agent:"], r#"(::(?:server|node|agent):[^\s"'`\\,;()<>:][^\s"'`\\,;()<>]*)"#),
    // A login in a URL. Only a password may contain a slash, so that `https://host/@scope/package` stays.
    (&["@"], r#"://([^\s"`\\<>/:]*:[^\s"`\\<>]*[^\s"`\\<>/]|[^\s"'`\\<>/]+)@"#),
    // A DSN of Go's MySQL driver, and `user:password@host` without a scheme.
    (&["@tcp(", "@unix("], r#"(?:\w+://)?([^\s"'`\\=]*:[^\s"'`\\]*)@(?:tcp|unix)\("#),
    (&["@"], r#"(?:^|[\s="'])[\w.-]+:([^\s/"']+)@[\w.-]+(?::\d{1,5})?(?:$|[\s/"',]|: )"#),
    // These also look random, but must be found in a post's memory too, where that is not enough: PEM in base64, an
    // OAuth code, the secret after an AWS key's id, and tokens of Telegram, Twilio, Vault, Terraform Cloud and Azure.
    (&["ls0tls1crudjti"], r"(LS0tLS1CRUdJTi[A-Za-z0-9+/=]+)"),
    (&["?code=", "&code="], r"[?&]code=([\w%/+=.-]{16,})"),
    (&["akia", "asia"], r"\bA[KS]IA[A-Z0-9]{16}[\s:,]+([A-Za-z0-9+/]{40})"),
    (&[":aa", ".atlasv1."], r"\d{8,12}:(AA[\w-]{30,})|\b(\w{14}\.atlasv1\.[\w=-]+)"),
    (&["sk", "s."], r"\b(SK[0-9a-f]{32})\b|\b(s\.[A-Za-z0-9]{24})\b"),
    (&["q~", "+ast"], r"([\w~.-]{3}\dQ~[\w~.-]{31,34})|([A-Za-z0-9+/]{76}\+ASt[A-Za-z0-9+/]{6}==)"),
    // Oracle's `user/password@host`.
    (&["jdbc:oracle", "sqlplus "], r#"(?:jdbc:oracle:\w+:|sqlplus (?:-\w+ )*)\w+/([^\s@]+)@"#),
    // Go's URL parser reports a password with a reserved character as an invalid port, or in a URL that ends at a `#`.
    (&["invalid port", "invalid url", "net/url: "], r#"://([^"\\]+)\\*": (?:invalid (?:port|URL escape)|net/url: )"#),
    (&["invalid port", "invalid url"], r#"\binvalid (?:port|URL escape) \\*"([:%][^"\\]+)"#),
    // Webhooks of Slack, Discord, Teams, Zapier and Healthchecks, whose path is the secret.
    (
        &["hooks.slack.com", "/webhooks/", ".office.com/webhook", "hooks.zapier.com", "hc-ping.com"],
        r#"(?:hooks\.(?:slack|zapier)\.com|/api(?:/v\d+)?/webhooks|\.office\.com/webhook\w*|hc-ping\.com)\\?/((?:[^\s"'`\\<>]|\\/)*[\w=])"#,
    ),
    // A webhook of Mattermost, and a Telegram bot's URL.
    (&["/hooks/"], r"://[^\s/]+/hooks/([A-Za-z0-9]{17,})"),
    (&["/bot"], r"/bot\d{6,}:([\w-]+)"),
    // HTTP headers.
    (
        &["authorization"],
        r#"(?i)authorization[\\"']*[:=]? *[\[\\"']*(?:(?:basic|bearer|token|bot|apikey|api-key|key|geniekey|negotiate|ntlm|oauth|splunk|ssws) +([^\s"'`\\\]]+)|digest +(.+)|[a-z]+ +([a-z]*\d[\w+/=.-]{6,}))"#,
    ),
    (&["bearer"], r#"(?i)\bbearer(?: +|%20)([^\s"'`\\\]]{8,})"#),
    (&["basic "], r"\bBasic ([A-Za-z0-9+/]{6,}={1,2})"),
    (&["cookie"], r#"(?i)\bcookie[\\"']*[:=] *[\[\\"']*([\w.-]+(?:="[^"]*"|=)(?:="[^"]*"|[^"'\\])*)"#),
    // A session's cookie outside its header. `session` is not a secret name, because `DESKTOP_SESSION=ubuntu` would
    // then mask `ubuntu` in every path.
    (
        &["session", ".sid"],
        r#"(?i)(?:session(?:[_-]?id)?|\.sid)(?:(?:=\\*["']?|\\*["']: ?\\*["'])([\w%+][\w%+/=.:|~$!@#*^?-]{4,}[\w=])|: ([a-z]*\d[\w%+/=-]{11,}))"#,
    ),
    // Redis quotes the line of its configuration that it rejects.
    (&["requirepass ", "masterauth "], r#">>> '(?:requirepass|masterauth) (.*)'"#),
    // SQL and `.netrc`.
    (
        &["password ", "identified "],
        r#"(?i)\b(?:password|identified (?:with \w+ )?by) (?:'([^']+)|\\*"([^"\\]+))|\blogin \S+ password (\S+)|\bpassword (?:is )?([a-z]{3,}\d[^\s"'\\]*)"#,
    ),
    // The text that Go's YAML parser quotes from a file. A password that starts with `*` is taken for an anchor.
    (
        &["cannot unmarshal ", "cannot decode ", "yaml: "],
        r"(?:\bcannot (?:unmarshal|decode) |\byaml: (?:unknown anchor|invalid map key:) )(!\S* `[^`]*`?|'[^']*'|(?:map|yaml\.|\[\]).*)",
    ),
    // systemd quotes a line that it cannot parse.
    (
        &["invalid environment", "invalid syntax"],
        r"(?i)invalid (?:environment (?:assignment|variable)|syntax, ignoring):? (.*)",
    ),
    // kine logs the arguments of a statement, which can be a Kubernetes Secret.
    (&["slow sql", "query ", "exec "], r#"Slow SQL(?: \([^)]*\))* ?:? ?(.*)|msg="(?:TX )?(?:QUERY|EXEC) (.*)"#),
    // The runtime and the kubelet quote a container's arguments, environment and probe output, with Secrets filled in.
    (
        &["exec: "],
        r#"\bexec: \\*"[^\s"\\\[]* (.*?)(?:: (?:no such file|permission denied|executable file not found)|$)"#,
    ),
    (
        &["cmd=[", "execcommand=", "with command [", "&container{", "setenv", "subpath "],
        r"\b(?:cmd=|with command )(\[.*)|(?:\bexecCommand=|&Container\{|\bsubPath )(.*)|\bsetenv:? ?(.*=.*)",
    ),
    (&[" output="], r"(?i)probe.*? output=(.*)"),
];

/// Like [`PATTERNS`], for command lines. These also match a list of arguments, such as `['sshpass', '-p', 'x']`.
const COMMAND_PATTERNS: &[(&[&str], &str)] = &[
    (
        &[" -u", "\"-u", "'-u", "-user", "curl "],
        r#"[\s"'](?:-[a-zA-Z]*[uU] *|--(?:proxy-)?user(?: +|=))(?:\\*"[^\s:"]*:([^"]+)|'[^\s:']*:([^']+)|(?:\d*[a-zA-Z_.@+-][\w.@+-]*)?:([^\s"']+))"#,
    ),
    (&["curl "], r#"\bcurl (?:.*? )?-b *\\*(?:"([^"]+=[^"]*)|'([^']+=[^']*)|(\S+=\S+))"#),
    (&["mysql", "mariadb"], r#"\b(?:mysql|mariadb).*? -p('[^']+'|"[^",]+"|[^\s"']+)"#),
    (
        &["sshpass ", " login ", "mongo", "redis-cli ", "ipmitool ", "ldap"],
        r#"\b(?:sshpass +-p *|(?:(?:docker|podman|nerdctl|buildah|skopeo|registry|az|oc) +login|mongo(?:sh|dump|restore)?) (?:[^|;]*? )?-p *|redis-cli (?:[^|;]*? )?-a +|ldap[a-z]+ (?:[^|;]*? )?-w +|ipmitool (?:[^|;]*? )?-P +)('[^']+'|"[^"]+"|[^\s"']+)"#,
    ),
    (&["smb", "rpcclient "], r#"\b(?:smb\w+|rpcclient) (?:[^|;]*? )?(?:-U *|--user[ =]+)["']?[^\s%]*%([^\s"']+)"#),
    (&[" -t "], r#"\bk3s +(?:server|agent) (?:[^|;]*? )?-t +([^\s"']+)"#),
];
const LIST_SEPARATORS: [&str; 6] = ["', '", "','", r#"", ""#, r#"",""#, r#"\", \""#, r#"\",\""#];

static COMPILED: [OnceLock<Regex>; PATTERNS.len()] = [const { OnceLock::new() }; PATTERNS.len()];
static COMPILED_COMMANDS: [OnceLock<Regex>; COMMAND_PATTERNS.len()] =
    [const { OnceLock::new() }; COMMAND_PATTERNS.len()];

/// Finds the secrets that a pattern matches, as slices of `line`. The patterns for command lines also see a list of
/// arguments, such as `['sshpass', '-p', 'x']`, as one command.
pub(super) fn find(line: &str) -> Vec<&str> {
    let mut found = match_patterns(PATTERNS, &COMPILED, line);

    // Spaces of the same length take the place of a list's punctuation, so that positions stay the same.
    let command = LIST_SEPARATORS
        .iter()
        .fold(line.to_owned(), |line, separator| line.replace(separator, &" ".repeat(separator.len())));
    let arguments = match_patterns(COMMAND_PATTERNS, &COMPILED_COMMANDS, &command);
    for range in arguments.into_iter().map(|argument| range_in(&command, argument)) {
        // In a list, an argument can have spaces.
        let is_listed = LIST_SEPARATORS.iter().any(|separator| line[..range.start].ends_with(separator));
        let rest = if is_listed { prefix_while(&line[range.end..], |c| !"\"'\\".contains(c)) } else { "" };
        found.push(line[range.start..range.end + rest.len()].trim_end_matches('\\'));
    }
    found
}

/// The secrets that `patterns` capture in `line`. A pattern is tried only if the line has one of its keywords.
fn match_patterns<'a>(patterns: &[(&[&str], &str)], compiled: &[OnceLock<Regex>], line: &'a str) -> Vec<&'a str> {
    let lower_case = line.to_ascii_lowercase();
    let mut found = Vec::new();
    for ((keywords, pattern), compiled) in patterns.iter().zip(compiled) {
        if keywords.iter().any(|keyword| lower_case.contains(keyword)) {
            found.extend(captured_secrets(compiled.get_or_init(|| compile(pattern)), line));
        }
    }
    found
}

/// Compiles a pattern without Unicode classes, which makes it much smaller.
fn compile(pattern: &str) -> Regex {
    RegexBuilder::new(pattern).unicode(false).build().expect("a test compiles every pattern")
}

/// The groups that `pattern` captures in `line`, except for image names and ordinary words.
fn captured_secrets<'a>(pattern: &Regex, line: &'a str) -> Vec<&'a str> {
    let mut found = Vec::new();
    for captures in pattern.captures_iter(line.as_bytes()) {
        for group in captures.iter().skip(1).flatten() {
            let start = line.floor_char_boundary(group.start());
            let end = line.ceil_char_boundary(group.end());
            let text = &line[start..end];

            let is_image = line[end..].starts_with("@sha256:") && !text.contains('@');
            let is_word = text.chars().all(char::is_alphabetic) && shapes::is_harmless(text);
            if !is_image && !is_word {
                found.push(text);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_compiles_and_has_a_group_and_keywords_in_lower_case() {
        for (keywords, pattern) in PATTERNS.iter().chain(COMMAND_PATTERNS) {
            assert!(compile(pattern).captures_len() > 1, "{pattern}");
            assert!(keywords.iter().all(|keyword| !keyword.contains(char::is_uppercase)), "{pattern}");
        }
    }
}
