//! A destination's URL.

use hyper::Uri;
use std::fmt;

/// An HTTP or HTTPS URL. Path and login can be secrets, so `Debug` leaves them out.
#[derive(Clone)]
pub struct Url {
    pub is_https: bool,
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
        let (login, authority) = match whole.rsplit_once('@') {
            Some((login, rest)) => (Some(login), rest),
            None => (None, whole),
        };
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
            is_https: tls,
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
        write!(f, "{}://{}", if self.is_https { "https" } else { "http" }, self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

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
