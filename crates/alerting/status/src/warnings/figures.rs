//! Merges texts that differ only in their numbers, such as several agents' readings of a fill rate.

/// Maximum length of a number, in characters.
const MAX_DIGITS: usize = 20;

/// Splits a word such as `(9.9%),` into its number and the punctuation before and after. A name such as `web-1` has no
/// number.
fn split(word: &str) -> Option<(f64, [&str; 2])> {
    let rest = word.trim_start_matches('(');
    let digits = rest.trim_end_matches(['%', ')', ',', ';', ':']);
    let is_plain = digits.len() <= MAX_DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let number = digits.parse::<f64>().ok().filter(|_| is_plain)?;
    Some((number, [&word[..word.len() - rest.len()], &rest[digits.len()..]]))
}

/// Whether two texts are the same, apart from the values of their numbers.
pub(super) fn have_same_words(one: &str, other: &str) -> bool {
    fn pattern(word: &str) -> Result<[&str; 2], &str> {
        split(word).map(|(_, punctuation)| punctuation).ok_or(word)
    }
    one.split(' ').map(pattern).eq(other.split(' ').map(pattern))
}

/// Merges `texts` by taking the median of the numbers at each position. All `texts` must [`have_same_words`]. With
/// exactly two texts there is no middle value, so the first is returned unchanged.
pub(super) fn median(texts: &[&str]) -> String {
    let texts = &texts[..if texts.len() == 2 { 1 } else { texts.len() }];
    let texts: Vec<Vec<&str>> = texts.iter().map(|text| text.split(' ').collect()).collect();
    let value = |word: &str| split(word).map_or(0.0, |(number, _)| number);
    let middle = |position: usize| {
        let mut words: Vec<&str> = texts.iter().filter_map(|text| text.get(position).copied()).collect();
        words.sort_by(|a, b| value(a).total_cmp(&value(b)));
        words.get(words.len() / 2).copied()
    };
    (0..).map_while(middle).collect::<Vec<_>>().join(" ")
}
