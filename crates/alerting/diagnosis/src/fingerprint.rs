//! Tells distinct faults apart by their error line.

use zeta_bft_core::protocol::types::Digest;

const DATE_WORDS: &str = "Mon Tue Wed Thu Fri Sat Sun Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec";
/// A number after one of these words names the error.
const CODE_WORDS: [&str; 5] = ["status", "code", "signal", "errno", "exit"];
const MAX_CODE_DIGITS: usize = 3;

/// A digest of an error line without the words that vary from run to run: dates, and all that contain a digit,
/// except for error codes.
pub fn from_error_line(error: &str) -> u64 {
    let varies = |word: &str| word.contains(char::is_numeric) || DATE_WORDS.split(' ').any(|date| date == word);
    let words = error.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_');

    let mut stable = Vec::new();
    let mut follows_code_word = false;
    for word in words.filter(|word| !word.is_empty()) {
        let is_code = follows_code_word && is_short_number(word);
        if is_code || !varies(word) {
            stable.push(word);
        }
        follows_code_word = CODE_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word));
    }

    let digest = Digest::sha256(stable.join(" ").as_bytes());
    u64::from_be_bytes(std::array::from_fn(|index| digest.0[index]))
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
}
