//! Finds the tokens that a service marks with a prefix.

use super::leading;
use super::shapes::MAX_EXAMINED;

/// Prefixes that only tokens have, so even the start of a token is masked.
#[rustfmt::skip]
const DISTINCT: &[&str] = &[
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
const SHORT: &[&str] = &[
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

pub(super) fn find(line: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(offset) = line[at..].find(|c: char| c.is_ascii_alphanumeric()) {
        let (before, rest) = line.split_at(at + offset);

        // In `\nTOKEN` and `%20TOKEN`, the word starts after the escape.
        let escape = match before.chars().next_back() {
            Some('\\') => 1,
            Some('%') => 2,
            _ => 0,
        };
        let token = token_at(rest).or_else(|| bootstrap_token_at(rest));
        let token = token.or_else(|| rest.get(escape..).filter(|_| escape > 0).and_then(token_at));
        found.extend(token);

        let passed = token.unwrap_or_else(|| leading(rest, |c| c.is_ascii_alphanumeric()));
        at = super::range_in(line, passed).end;
    }
    found
}

fn token_at(text: &str) -> Option<&str> {
    let first = *text.as_bytes().first()?;
    let starts = |prefix: &&&str| prefix.as_bytes()[0] == first && text.starts_with(**prefix);
    let distinct = DISTINCT.iter().find(starts);
    let prefix = distinct.or_else(|| SHORT.iter().find(starts))?;

    let body = leading(&text[prefix.len()..], |c| c.is_ascii_alphanumeric() || "_-.*+=".contains(c));
    let body = if body.len() > MAX_EXAMINED { body } else { body.trim_end_matches('.') };
    let is_token = if distinct.is_some() { body.len() >= MIN_DISTINCT_BODY } else { is_random(body) };
    is_token.then(|| &text[..prefix.len() + body.len()])
}

/// Kubernetes's bootstrap token has no prefix, but a fixed shape: six characters, a dot and sixteen more.
fn bootstrap_token_at(text: &str) -> Option<&str> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let secret = text.get(6..)?.strip_prefix('.').filter(|_| text[..6].chars().all(is_allowed))?;
    let secret = leading(secret, |c| c.is_ascii_alphanumeric());
    (secret.len() == 16 && secret.chars().all(is_allowed)).then(|| &text[..7 + secret.len()])
}

/// Names are made of short words in lower case.
fn is_random(body: &str) -> bool {
    let has_long_word = body.split(['_', '-', '.', '=']).any(|word| word.len() >= MIN_RANDOM_BODY);
    let has_both_cases = body.contains(char::is_uppercase) && body.contains(char::is_lowercase);
    has_long_word || (body.len() >= MIN_RANDOM_BODY && has_both_cases) || body.len() > MAX_EXAMINED
}
