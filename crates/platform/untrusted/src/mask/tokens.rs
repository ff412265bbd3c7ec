//! Finds the tokens that a service marks with a prefix.

use super::prefix_while;
use super::shapes::MAX_EXAMINED;

/// Prefixes that only tokens have, so even the start of a token is masked.
#[rustfmt::skip]
const DISTINCT_PREFIXES: &[&str] = &[
    // Anthropic, OpenAI, OpenRouter
    "sk-ant-", "sk-proj-", "sk-svcacct-", "sk-admin-", "sk-or-v1-",
    // Google: API keys, access tokens, refresh tokens, client secrets
    "AIza", "ya29.", "1//0", "GOCSPX-",
    // GitHub
    "ghp_", "gho_", "ghs_", "ghu_", "ghr_", "github_pat_",
    // GitLab
    "glpat-", "glrt-", "gldt-", "glptt-", "glcbt-", "gloas-", "glsoat-", "glagent-", "glft-", "glimt-", "GR1348941",
    // Slack
    "xoxa-", "xoxb-", "xoxc-", "xoxd-", "xoxe-", "xoxe.", "xoxp-", "xoxr-", "xoxs-", "xapp-1-",
    // Stripe
    "sk_live_", "sk_test_", "rk_live_", "rk_test_", "whsec_",
    // Vault
    "hvs.", "hvb.", "hvr.",
    // Tailscale, Docker, DigitalOcean, Grafana
    "tskey-", "dckr_pat_", "dckr_oat_", "SWMTKN-", "dop_v1_", "doo_v1_", "dor_v1_", "glsa_", "glc_",
    // age, PyPI, Shopify, Sentry, Doppler, Atlassian, Linear, New Relic
    "AGE-SECRET-KEY-", "pypi-AgE", "shpat_", "shpss_", "sntrys_", "sntryu_", "dp.st.", "dp.pt.", "ATATT3", "lin_api_", "NRAK-",
];
const MIN_DISTINCT_BODY: usize = 6;

/// Prefixes that the name of a pod, a variable or a function could have too.
#[rustfmt::skip]
const AMBIGUOUS_PREFIXES: &[&str] = &[
    // OpenAI and compatible services, xAI, Kiro, Groq, Perplexity, NVIDIA, Replicate, Hugging Face
    "sk-", "xai-", "ksk_", "gsk_", "pplx-", "nvapi-", "r8_", "hf_",
    // AWS: access keys, session keys, Bedrock keys
    "AKIA", "ASIA", "ABSK",
    // npm, PyPI, RubyGems, SendGrid, Supabase, Pulumi, Netlify, ntfy
    "npm_", "pypi-", "rubygems_", "SG.", "sbp_", "pul-", "nfp_", "tk_",
    // JSON in base64: a JSON web token, or a token of Grafana or Cloudflare Tunnel
    "eyJ",
];
const MIN_RANDOM_BODY: usize = 16;

/// Finds the tokens with a known prefix or shape, as slices of `line`.
pub(super) fn find(line: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(offset) = line[at..].find(|c: char| c.is_ascii_alphanumeric()) {
        let (before, rest) = line.split_at(at + offset);

        // In `\nTOKEN` and `%20TOKEN`, the word starts after the escape.
        let escape_len = match before.chars().next_back() {
            Some('\\') => 1,
            Some('%') => 2,
            _ => 0,
        };
        let mut token = leading_token(rest).or_else(|| leading_bootstrap_token(rest));
        if token.is_none() && escape_len > 0 {
            token = rest.get(escape_len..).and_then(leading_token);
        }
        found.extend(token);

        let skipped = token.unwrap_or_else(|| prefix_while(rest, |c| c.is_ascii_alphanumeric()));
        at = super::range_in(line, skipped).end;
    }
    found
}

/// The token at the start of `text`, if it has a known prefix and a body that is long or random enough.
fn leading_token(text: &str) -> Option<&str> {
    let first = *text.as_bytes().first()?;
    let starts = |prefix: &&&str| prefix.as_bytes()[0] == first && text.starts_with(**prefix);
    let distinct = DISTINCT_PREFIXES.iter().find(starts);
    let prefix = distinct.or_else(|| AMBIGUOUS_PREFIXES.iter().find(starts))?;

    let body = prefix_while(&text[prefix.len()..], |c| c.is_ascii_alphanumeric() || "_-.*+=".contains(c));
    let body = if body.len() > MAX_EXAMINED { body } else { body.trim_end_matches('.') };
    let is_token = if distinct.is_some() { body.len() >= MIN_DISTINCT_BODY } else { is_random(body) };
    is_token.then(|| &text[..prefix.len() + body.len()])
}

/// The Kubernetes bootstrap token at the start of `text`, if any. Such a token has no prefix, but a fixed shape: six
/// characters, a dot and sixteen more.
fn leading_bootstrap_token(text: &str) -> Option<&str> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let (id, rest) = text.split_at_checked(6)?;
    let rest = rest.strip_prefix('.')?;
    if !id.chars().all(is_allowed) {
        return None;
    }

    let secret = prefix_while(rest, |c| c.is_ascii_alphanumeric());
    let is_token = secret.len() == 16 && secret.chars().all(is_allowed);
    is_token.then(|| &text[..7 + secret.len()])
}

/// Whether the text after a prefix looks random, unlike a name, which is made of short words in lower case.
fn is_random(body: &str) -> bool {
    let has_long_word = body.split(['_', '-', '.', '=']).any(|word| word.len() >= MIN_RANDOM_BODY);
    let has_both_cases = body.contains(char::is_uppercase) && body.contains(char::is_lowercase);
    has_long_word || (body.len() >= MIN_RANDOM_BODY && has_both_cases) || body.len() > MAX_EXAMINED
}
