//! Masks secrets in a line before it is shown or paged.
//!
//! When in doubt, text is masked: the system journal still has the whole line, while a leaked token exposes the
//! cluster.
//! Phrases that only mention a secret (`token CA hash does not match`) stay, because they identify the fault.

use regex::Regex;
use std::borrow::Cow;
use std::sync::LazyLock;

/// The replacement for a secret.
pub(crate) const MASK: &str = "[masked]";

/// Patterns that match secrets. A pattern's first group, if it has one, is context and is kept.
const SECRETS: [&str; 16] = [
    // A private key, complete or truncated.
    r"(-----BEGIN [A-Z ]*PRIVATE KEY-----).*",
    // A k3s token, `K10<CA hash>::<user>:<secret>`, or its tail without the hash.
    r#"\bK1[0-9][0-9A-Fa-f]{8,}(?:::[^\s"'`\\,;()<>]*)?"#,
    r#"::(?:server|node|agent):[^\s"'`\\,;()<>]+"#,
    // Credentials in a URL: `postgres://user:password@host`.
    r#"(://)[^\s"'`\\<>]*@"#,
    // A password quoted in a Go URL parse error. If the password contains a reserved character, Go reports part of it
    // as an invalid port, or shows it in a URL that was cut off at a `#`.
    r#"://[^"\\]+(\\*": (?:invalid (?:port|URL escape)|net/url: ))"#,
    r#"(\binvalid (?:port|URL escape) \\*")[^"\\]+"#,
    // A DSN of Go's MySQL driver: `user:password@tcp(host:3306)/`.
    r#"[^\s"'`\\=]*:[^\s"'`\\]*(@(?:tcp|unix)\()"#,
    // The next three patterns mask `"password":"…"`, `token=…` or `K3S_TOKEN=…`, and `--agent-token …`. They skip an
    // unquoted `token: …`, where ordinary text usually follows.
    r#"(?i)((?:token|passw(?:or)?d|passphrase|secret|api[_-]?key|access[_-]?key)[a-z0-9_-]*\\?["']?[=:] ?\\?["'])[^"'\\]+"#,
    r#"(?i)((?:token|passw(?:or)?d|passphrase|secret|api[_-]?key|access[_-]?key)[a-z0-9_-]*[=:])[^\s"'`\\,;&\[]+"#,
    r#"(?i)((?:^|\s)--?[a-z0-9-]*(?:token|passw(?:or)?d|secret)[a-z0-9-]*\s+)[^\s"'`\\]+"#,
    // API keys and access tokens with a known prefix: model vendors, Google OAuth, GitHub, npm, AWS.
    r"\b(?:sk-|xai-|ksk_|AIza|ya29\.|gh[opsur]_|github_pat_|npm_|AKIA)[A-Za-z0-9_*-]{16,}",
    r#"([?&]key=)[^\s"'&\[]+"#,
    // Text such as `api key: VALUE`. The value must have at least 20 characters, so that ordinary words are not masked.
    r"(?i)((?:token|passw(?:or)?d|secret|api[ _-]?key)(?: provided)?: )[a-z0-9][a-z0-9_+/=.-]{19,}",
    // The text that Go's YAML parser quotes from a file. A password that starts with `*` is taken for an anchor.
    r"(\bcannot (?:unmarshal|decode) |\byaml: (?:unknown anchor|invalid map key:) )(?:!\S* `[^`]*`?|'[^']*'|(?:map|yaml\.|\[\]).*)",
    // HTTP authorization headers.
    r#"(?i)(\bauthorization:?\s*\w+\s+|\bbearer\s+)[^\s"'`\\]{8,}"#,
    // A JSON web token, or a kubeadm bootstrap token.
    r"\beyJ[A-Za-z0-9_-]{8,}(?:\.[A-Za-z0-9_-]*){0,2}|\b[a-z0-9]{6}\.[a-z0-9]{16}\b",
];

static PATTERNS: LazyLock<Vec<Regex>> =
    LazyLock::new(|| SECRETS.iter().map(|text| Regex::new(text).expect("a pattern of ours")).collect());

/// Masks everything that looks like a token, password or key. Runs in linear time.
pub fn mask(line: &str) -> Cow<'_, str> {
    let mut masked = Cow::Borrowed(line);
    for pattern in PATTERNS.iter() {
        if pattern.is_match(&masked) {
            let replaced = pattern.replace_all(&masked, |found: &regex::Captures<'_>| {
                let kept = found.get(1);
                let whole = &found[0];
                let kept_text = kept.map_or("", |kept| kept.as_str());
                // Capture group 1 is context that stays unmasked. It can come before or after the secret.
                if kept.is_some_and(|kept| kept.start() > found.get(0).map_or(0, |whole| whole.start())) {
                    format!("{MASK}{kept_text}")
                } else {
                    let end = if whole.ends_with('@') { "@" } else { "" };
                    format!("{kept_text}{MASK}{end}")
                }
            });
            masked = Cow::Owned(replaced.into_owned());
        }
    }
    masked
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn tokens_passwords_and_keys_are_masked() {
        let hash = "0123456789abcdef".repeat(4);
        for (line, masked) in [
            (format!("token K10{hash}::server:s3cret-s3cret is wrong"), "token [masked] is wrong".to_owned()),
            (format!(r#"msg="bad token \"K10{hash}::node:s3cret\"""#), r#"msg="bad token \"[masked]\"""#.to_owned()),
            ("::server:s3cret".into(), MASK.into()),
            (
                "at postgres://k3s:s3cret@db:5432/k3s: refused".into(),
                "at postgres://[masked]@db:5432/k3s: refused".into(),
            ),
            ("https://u:p/s3cret@x@host/".into(), "https://[masked]@host/".into()),
            ("root:s3cret@tcp(db:3306)/k3s".into(), "[masked]@tcp(db:3306)/k3s".into()),
            ("K3S_TOKEN=s3cret k3s agent".into(), "K3S_TOKEN=[masked] k3s agent".into()),
            (r#"{"node-token":"s3cret","x":1}"#.into(), r#"{"node-token":"[masked]","x":1}"#.into()),
            (r#"password="s3cret two words" x"#.into(), r#"password="[masked]" x"#.into()),
            (r#"msg="password=\"s3cret two\" x""#.into(), r#"msg="password=\"[masked]\" x""#.into()),
            ("k3s server --agent-token s3cret --x".into(), "k3s server --agent-token [masked] --x".into()),
            ("Authorization: Basic czNjcmV0OnMzY3JldA==".into(), "Authorization: Basic [masked]".into()),
            ("cannot unmarshal !!str `s3cret...` into x".into(), "cannot unmarshal [masked] into x".into()),
            ("yaml: unknown anchor 's3cret' referenced".into(), "yaml: unknown anchor [masked] referenced".into()),
            (r#"yaml: invalid map key: map[any]any{"s3cret":1}"#.into(), "yaml: invalid map key: [masked]".into()),
            ("Bearer s3crets3cret".into(), "Bearer [masked]".into()),
            ("got eyJhbGciOiJSUzI1NiJ9.eyJzM2NyZXQiOjF9.c2ln".into(), "got [masked]".into()),
            ("kubeadm abcdef.0123456789abcdef".into(), "kubeadm [masked]".into()),
            ("-----BEGIN EC PRIVATE KEY----- s3cret -----END".into(), "-----BEGIN EC PRIVATE KEY-----[masked]".into()),
        ] {
            assert_eq!(mask(&line), masked);
            assert_eq!(mask(&masked), masked, "masking again changes nothing");
            assert!(!mask(&line).contains("s3cret"), "{line}");
        }
    }

    #[test]
    fn a_password_quoted_in_a_datastore_url_parse_error_is_masked() {
        for line in [
            r#"msg="parse \"postgres://k3s:s3cret/x@db:5432/k3s\": invalid port \":s3cret\" after host""#,
            r#"parse "postgres://k3s:s3cret": invalid port ":s3cret" after host"#,
            r#"parse postgres://k3s:s3cret?x@db/k3s: invalid port ":s3cret" after host"#,
            r#"parse "postgres://k3s:x%s3cret@db/k3s": invalid URL escape "%s3""#,
            r#"parse "postgres://k3s:s3cret x@db/k3s": net/url: invalid userinfo"#,
        ] {
            let masked = mask(line);
            assert!(!masked.replace("k3s", "").contains("s3") && masked.contains("invalid"), "{masked}");
        }
    }

    #[test]
    fn diagnostic_text_is_not_masked() {
        for line in [
            r#"time="x" level=fatal msg="starting kubernetes: preparing server: token CA hash does not match the Cluster CA certificate hash: f08676bf4f7418e46f692f21543118417d2698b7f758027b352dd87cfd6de3ab != 8e7d""#,
            "Node password rejected, duplicate hostname or contents of '/etc/rancher/node/password' may not match server node-passwd entry",
            "bootstrap data already found and encrypted with different token",
            "failed to validate token: failed to get CA certs: Get \"https://k3s-server-0:6443/cacerts\": dial tcp 127.0.1.1:6443: connect: connection refused",
            r#"Error: missing content for serving cert "serving-cert::/var/lib/rancher/k3s/server/tls/serving-kube-apiserver.crt::/var/lib/rancher/k3s/server/tls/serving-kube-apiserver.key""#,
            "panic: freepages: failed to get all reachable pages (page 2475294449906223648: out of bounds: 3758)",
            "Found [del-1-b19343fd=https://192.168.205.201:2380], expect: del-1-b19343fd=192.168.205.202",
        ] {
            assert_eq!(mask(line), line);
        }
    }

    proptest! {
        #[test]
        fn a_k3s_token_is_masked_in_any_line(
            before in "[ -~é]{0,40}", hash in "[0-9a-f]{64}", user in "server|node", secret in "[A-Za-z0-9+/=_.-]{6,40}",
        ) {
            let line = format!("{before} K10{hash}::{user}:{secret} end");
            let masked = mask(&line);
            prop_assert!(!masked.contains(&format!(":{secret} ")) && !masked.contains(&hash), "{masked}");
        }

        #[test]
        fn masking_a_line_twice_equals_masking_it_once(line in "\\PC{0,200}") {
            let once = mask(&line).into_owned();
            prop_assert_eq!(&*mask(&once), once.as_str());
        }
    }
}
