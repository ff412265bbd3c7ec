//! Tells from the name of a variable, option, header or setting whether its value is a secret.

/// A word that ends like this means a secret wherever it is in a name: `PGPASSWORD`, `token_prod`.
const SURE_ENDINGS: &str =
    "token secret password passwd passphrase mnemonic passcode pass pwd credential credentials creds cookie";
/// These also have harmless meanings, so they count only at the end of a name: `basic-auth`, but not `auth-proxy`.
const AMBIGUOUS_ENDINGS: &str = "key keys tokens secrets passwords cookies auth authorization dsn salt webhook signature header headers sessionid sessid";
/// Like [`AMBIGUOUS_ENDINGS`], but too short to be looked for inside a word.
const AMBIGUOUS_WORDS: &str = "pat sig pw psk jwt";
/// A `key` after one of these is surely a secret.
const KEY_KINDS: &str = "api access account app auth client encryption join license master private routing secret shared signing subscription";
/// Ordinary words that end like a secret one.
const LOOKALIKES: &str = "bypass compass surpass multipass nopasswd";
/// A last word that only names the secret's form: `client-key-data`.
const FORMS: &str = "data value base64 b64 hex pem json string";
/// A last word which shows that the value only describes a secret, or says where it is: `token-file`.
const DESCRIPTIONS: &str = "file files path dir directory sock socket name names ref var id type kind source mode method \
    provider helper command stdin url uri endpoint host port user username count limit length size ttl timeout expiry \
    expiration seconds ms enabled required version error";
/// `tokens` in a name with one of these words is a model's unit of text.
const QUANTITIES: &str = "max min num total input output cached prompt completion reasoning thinking budget";

/// Whether the name of a variable, option, header or setting suggests that its value is a secret.
pub fn is_secret_name(name: &str) -> bool {
    SecretName::parse(name).is_some()
}

/// A name that suggests a secret. Free text needs these details, because it has words that only look like names.
#[derive(Clone, Copy)]
pub(crate) struct SecretName {
    /// False for a name such as `key` or `webhook`, which logs also use for harmless values.
    pub(crate) is_unambiguous: bool,
    /// Whether the secret word is the name's last word. It is not in `secret.go`.
    pub(crate) ends_in_secret: bool,
    /// Whether the name has more than one word.
    pub(crate) is_compound: bool,
}

impl SecretName {
    /// Classifies a name. Returns `None` if it does not suggest a secret.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut words = split_name(name);
        let is_compound = words.len() > 1;
        while words.last().is_some_and(|last| list_contains(FORMS, last)) {
            words.pop();
        }

        // These two look like descriptions, but grant access.
        if let [.., first, last] = &words[..]
            && matches!((first.as_str(), last.as_str()), ("webhook", "url") | ("secret", "id"))
        {
            return Some(Self { is_unambiguous: true, ends_in_secret: true, is_compound });
        }

        let last = words.last()?;
        let is_quantity =
            words.iter().any(|word| word == "tokens") && words.iter().any(|word| list_contains(QUANTITIES, word));
        if list_contains(DESCRIPTIONS, last) || is_quantity {
            return None;
        }

        // Prose and log fields are not in capitals, so an ambiguous word in `SIGNING_SALT_OLD` is a variable's.
        let is_variable = !name.contains(char::is_lowercase);
        let is_sure = (0..words.len())
            .any(|at| is_surely_secret_word(&words, at) || (is_variable && may_mean_secret(&words[at])));
        let ends_in_secret = may_mean_secret(last) || is_surely_secret_word(&words, words.len() - 1);
        if !is_sure && !ends_in_secret {
            return None;
        }
        Some(Self { is_unambiguous: is_sure, ends_in_secret, is_compound })
    }
}

/// Whether the word at `index` surely means a secret. `key` does so only after one of the [`KEY_KINDS`].
fn is_surely_secret_word(words: &[String], index: usize) -> bool {
    let word = words[index].as_str();
    match word.strip_suffix("key") {
        Some("") => index > 0 && list_contains(KEY_KINDS, &words[index - 1]),
        Some(kind) => has_listed_ending(KEY_KINDS, kind),
        None => has_listed_ending(SURE_ENDINGS, word) && !list_contains(LOOKALIKES, word),
    }
}

/// Whether `word`, such as `key` or `auth`, can mean a secret but also has harmless meanings.
fn may_mean_secret(word: &str) -> bool {
    has_listed_ending(AMBIGUOUS_ENDINGS, word) || list_contains(AMBIGUOUS_WORDS, word)
}

/// Whether `word` is in the space-separated `list`.
pub(crate) fn list_contains(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn has_listed_ending(list: &str, word: &str) -> bool {
    list.split(' ').any(|ending| word.ends_with(ending))
}

/// The words of a name in snake, kebab or camel case, in lower case and without a trailing number.
pub(crate) fn split_name(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for c in name.chars() {
        if c.is_ascii_uppercase() && (previous.is_ascii_lowercase() || previous.is_ascii_digit()) {
            spaced.push(' ');
        }
        spaced.push(if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { ' ' });
        previous = c;
    }

    let without_number = |word: &str| {
        let stem = if list_contains(FORMS, word) { word } else { word.trim_end_matches(|c: char| c.is_ascii_digit()) };
        stem.to_owned()
    };
    spaced.split_whitespace().map(without_number).filter(|word| !word.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_secret_in_any_spelling() {
        let names = "K3S_TOKEN PGPASSWORD MYSQL_PWD SSHPASS db.pass --api-key apiKey APIKey x-goog-api-key KEY OPENAI_KEY_2 \
            SECRET_KEY_BASE api_key_prod GITHUB_PAT client-key-data _authToken --auth SENTRY_DSN Cookie API_TOKENS \
            ANTHROPIC_CUSTOM_HEADERS slack_webhook_url VAULT_SECRET_ID password2 TOKEN_BASE64 joinKey credentials";
        for name in names.split(' ') {
            assert!(is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn a_name_that_only_describes_or_resembles_a_secret_is_not_secret() {
        let names = "PATH MODEL token-file KEY_FILE secretName secretKeyRef apiKeySource authorization-mode author \
            bypass bypassPermissions max_tokens MAX_OUTPUT_TOKENS tokenizer keycloak auth-proxy compat --password-stdin \
            secrets-encryption TOKEN_URL data -";
        for name in names.split(' ') {
            assert!(!is_secret_name(name), "{name}");
        }
    }
}
