//! Tells distinct faults apart by their error line.

use zeta_bft_core::protocol::types::Digest;

const DATE_WORDS: &str = "Mon Tue Wed Thu Fri Sat Sun Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec";
/// A number after one of these words names the error.
const CODE_WORDS: [&str; 5] = ["status", "code", "signal", "errno", "exit"];
const MAX_CODE_DIGITS: usize = 3;

/// The word after one of these names a request or a machine.
const NAME_WORDS: [&str; 12] = [
    "id",
    "request_id",
    "request-id",
    "requestid",
    "req_id",
    "trace_id",
    "host",
    "hostname",
    "node",
    "peer",
    "lookup",
    "resolve",
];

/// A digest of an error line without the words that vary from run to run: dates, ids, host names, and all that contain
/// a digit, except for error codes.
pub fn from_error_line(error: &str) -> u64 {
    let varies = |word: &str| word.contains(char::is_numeric) || DATE_WORDS.split(' ').any(|date| date == word);
    let error = without_hosts(error);
    let words = error.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_');

    let mut follows_name_word = false;
    let mut stable = Vec::new();
    let mut follows_code_word = false;
    for word in words.filter(|word| !word.is_empty()) {
        let is_code = follows_code_word && is_short_number(word);
        if is_code || !(varies(word) || follows_name_word) {
            stable.push(word);
        }
        follows_name_word = NAME_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word));
        follows_code_word = CODE_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word));
    }

    let digest = Digest::sha256(stable.join(" ").as_bytes());
    u64::from_be_bytes(std::array::from_fn(|index| digest.0[index]))
}

/// Replaces each host name that is recognisable by its form: it has a port, or three labels, and is no part of a path.
fn without_hosts(error: &str) -> String {
    let is_name_part = |c: char| c.is_ascii_alphanumeric() || "-._:/".contains(c);
    let replace = |token: &str| {
        let token = token.split_once("://").map_or(token, |(_, address)| address);
        let (address, path) = token.split_once('/').unwrap_or((token, ""));
        let address = address.trim_end_matches([':', '.']);
        let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let is_domain = address.matches('.').count() >= 2 && !address.contains(char::is_uppercase);
        if has_port || is_domain { format!("0/{path}") } else { token.to_owned() }
    };
    Vec::from_iter(error.split(|c| !is_name_part(c) && !c.is_alphanumeric()).map(replace)).join(" ")
}

fn is_short_number(word: &str) -> bool {
    word.len() <= MAX_CODE_DIGITS && word.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::from_error_line;

    #[test]
    fn times_and_ids_do_not_make_a_new_fault_but_other_words_do() {
        let first = from_error_line("Jan 31 23:59:01 app[17]: web-5d9c-xkqzt cannot open /var/lib/k3s/token");
        assert_eq!(first, from_error_line("Feb  1 00:00:12 app[204]: web-77fb-bcdfg cannot open /var/lib/k3s/token"));
        assert_ne!(first, from_error_line("Jan 31 23:59:01 app[17]: web-5d9c-xkqzt cannot open /var/lib/k3s/config"));
        assert_ne!(from_error_line("exit status 1"), from_error_line("exit status 137"));
        assert_eq!(from_error_line("ERROR 12:00:01 failed"), from_error_line("ERROR 13:00:02 failed"));
    }

    #[test]
    fn a_request_id_or_a_host_name_makes_no_new_fault() {
        let same = [
            ("rate limit, request id: reqAbCdEf", "rate limit, request id: reqZyXwVu"),
            ("cannot reach db-east.shop.example: refused", "cannot reach db-west.shop.example: refused"),
            ("dial tcp alpha:5432: refused", "dial tcp beta:5432: refused"),
            ("could not resolve host \"alpha\"", "could not resolve host \"beta\""),
        ];
        for (one, other) in same {
            assert_eq!(from_error_line(one), from_error_line(other), "{one}");
        }
        assert_ne!(from_error_line("dial tcp alpha:5432: refused"), from_error_line("dial tcp alpha:5432: timeout"));
        assert_ne!(from_error_line("cannot open app.conf"), from_error_line("cannot open db.conf"));
    }
}
