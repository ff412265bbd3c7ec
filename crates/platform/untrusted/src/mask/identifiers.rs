//! Knows the random-looking words that are harmless. A shape that is missing here is masked, so it cannot leak.

use super::range_in;
use crate::names::{SecretName, is_secret_name, list_contains, split_name};

/// A word that says that the next one is an id, whatever its characters.
const ID_LABELS: &str = "id ids uid uuid guid sha1 sha256 sha512 h1";
/// A word that marks an id only before `_` or `-`: the model vendors' ids, kube-proxy's chains and a post's conflict
/// copies.
const ID_PREFIXES: &str = "req msg resp toolu chatcmpl sep svc svl ext fw from";
/// Things that are known by a hexadecimal number or a UUID.
const NUMBERED_OBJECTS: &str = "container containerd docker sandbox pod pvc volume vol image layer snapshot snap blob object task \
    job run build member cluster node peer machine instance i ami sg subnet eni cni device boot invocation episode \
    policy request trace transaction thread event tenant version branch ref tree pods \
    network filesystem serial ray gtid";
/// A word that says that one of the next few is a digest.
const DIGEST_LABELS: &str = "sha sha1 sha256 sha512 md5 digest checksum hash fingerprint etag commit revision rev";
const MAX_WORDS_TO_DIGEST: usize = 5;
/// The words between two ids of one kind that a line compares.
const COMPARISONS: [&str; 8] = ["!=", "expected", "got", "want", "actual", "found", "match", "voted on"];
const MAX_COMPARISON: usize = 32;
/// The usual directories in `/`. They tell a file's path from the path of a URL.
const TOP_DIRECTORIES: &str =
    "bin boot data dev etc home kubepods lib media mnt nix opt proc root run snap srv sys tmp usr var";
/// The endings of the names of hosts, units and files.
const NAME_ENDINGS: &str = "com net org io dev cloud internal local lan service scope slice mount device \
    json jsonl log js so db tmp wal snap journal sst gz";
const MAX_NAME: usize = 253;

/// The digits of the largest 64-bit number, in hexadecimal and in decimal.
const MAX_SHORT_HEX: usize = 16;
const MAX_SHORT_DECIMAL: usize = 20;
const MIN_HEX: usize = 8;
/// The longest prefix of a number, as in `0x`, `veth` and `cali`.
const MAX_PREFIX: usize = 4;

/// What a run of letters and digits is part of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RunContext {
    Text,
    File,
    Host,
    UrlPath,
    Query,
}

impl RunContext {
    /// The context of `run`. `self` is the context of the `previous` run, and `gap` is the text between the two.
    pub(super) fn for_next_run(self, previous: &str, gap: &str, run: &str) -> Self {
        let ends_word = gap.contains(|c: char| c.is_whitespace() || "\"'`,()<>".contains(c));
        let ends_path = ends_word || previous.is_empty() || gap.contains(['=', ':', ';', '&']);
        let starts_file_path =
            (gap.ends_with('/') && list_contains(TOP_DIRECTORIES, run)) || gap.contains("./") || gap.contains("~/");

        if gap == "://" && list_contains("http https ws wss", previous) {
            return Self::Host;
        }
        if gap == "?" {
            return Self::Query;
        }

        match self {
            Self::Host if !ends_word && gap.contains('/') => Self::UrlPath,
            Self::Host | Self::UrlPath | Self::Query if !ends_word => self,
            Self::File if !ends_path => self,
            _ if ends_path && starts_file_path => Self::File,
            _ => Self::Text,
        }
    }

    /// Whether this is a URL's path or query, where an id often grants access.
    fn is_url(self) -> bool {
        matches!(self, Self::UrlPath | Self::Query)
    }
}

/// The UUID at the start of `text`, unless a letter or digit follows it.
pub(super) fn leading_uuid(text: &str) -> Option<&str> {
    let fits = |(at, c): (usize, char)| if matches!(at, 8 | 13 | 18 | 23) { c == '-' } else { c.is_ascii_hexdigit() };
    let (uuid, rest) = text.split_at_checked(36)?;
    let is_uuid = uuid.char_indices().all(fits) && !rest.starts_with(char::is_alphanumeric);
    is_uuid.then_some(uuid)
}

/// Whether `run` is a UUID, or a number of at least eight digits, which may be hexadecimal and have a short prefix.
pub(super) fn is_numeric_id(run: &str) -> bool {
    let digits = trailing_hex_digits(run);
    let prefix = &run[..run.len() - digits.len()];
    digits.len() >= MIN_HEX && prefix.len() <= MAX_PREFIX && !prefix.contains(char::is_uppercase)
}

/// Whether `run` is a number that is long enough to be a secret.
pub(super) fn is_long_number(run: &str) -> bool {
    let digits = trailing_hex_digits(run);
    let is_decimal = digits.chars().all(|c| c.is_ascii_digit());
    let min_digits = if is_decimal { MAX_SHORT_DECIMAL + 1 } else { MAX_SHORT_HEX };
    is_numeric_id(run) && digits.len() >= min_digits
}

/// The hexadecimal digits at the end of `run`, with the dashes of a UUID.
fn trailing_hex_digits(run: &str) -> &str {
    &run[run.trim_end_matches(|c: char| c.is_ascii_hexdigit() || c == '-').len()..]
}

/// Whether `line` may be from etcd, which names its members without a label.
pub(super) fn may_be_etcd_line(line: &str) -> bool {
    ["etcd", "raft", "member", "peer", "leader", "voter", "term ", "single-node"].iter().any(|word| line.contains(word))
}

/// Whether a long number without a label is harmless: a counter with many zeros, or part of the name of a file, host or
/// unit. Outside a URL, so is a 64-bit id or address, a decimal fraction, a pod's UID or an image's tag.
pub(super) fn is_harmless_number(line: &str, number: &str, context: RunContext, is_etcd_line: bool) -> bool {
    let range = range_in(line, number);
    let before = &line[..range.start];
    // A 64-bit number is harmless as the id of an etcd member. With a prefix, it is a memory address or a Rust symbol.
    let has_64_bits =
        trailing_hex_digits(number).len() == MAX_SHORT_HEX && (is_etcd_line || number.len() > MAX_SHORT_HEX);
    let is_fraction = before.ends_with('.') && number.chars().all(|c| c.is_ascii_digit());
    // The kubelet writes `NAME_NAMESPACE(UID)`.
    let namespace = before.strip_suffix('(').map(|pod| pod.trim_end_matches(|c: char| c.is_alphanumeric() || c == '-'));
    let is_pod = number.contains('-') && namespace.is_some_and(|name| name.ends_with(['_', '/']));
    let is_image_tag = number.len() == 40 && before.strip_suffix(':').is_some_and(ends_with_image_name);
    let is_counter = number.contains("000000");

    is_counter
        || is_in_path_or_name(line, number, context)
        || (!context.is_url() && (has_64_bits || is_fraction || is_pod || is_image_tag))
}

/// Whether `text` ends like `registry/name`.
fn ends_with_image_name(text: &str) -> bool {
    let name = text.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "-_.".contains(c));
    name.strip_suffix('/').is_some_and(|registry| registry.ends_with(char::is_alphanumeric))
}

/// Whether `second` shares the label of `first`, as in `hash A != B` or in a list.
pub(super) fn shares_label(line: &str, first: &str, second: &str) -> bool {
    let between = &line[range_in(line, first).end..range_in(line, second).start];
    first.len() == second.len()
        && between.len() <= MAX_COMPARISON
        && (between == ", " || COMPARISONS.iter().any(|word| between.contains(word)))
}

/// Whether `word` is part of a file's path, or of the name of a host, a unit or a file.
pub(super) fn is_in_path_or_name(line: &str, word: &str, context: RunContext) -> bool {
    let after = &line[range_in(line, word).end..];
    let length = after.bytes().take(MAX_NAME).take_while(|c| c.is_ascii_alphanumeric() || b"-_.".contains(c)).count();
    let ending = after[..length].trim_end_matches('.').rsplit_once('.').map(|(_, ending)| ending);
    context == RunContext::File
        || (!context.is_url() && ending.is_some_and(|ending| list_contains(NAME_ENDINGS, ending)))
}

pub(super) fn is_id_label(run: &str) -> bool {
    ID_LABELS.split(' ').chain(ID_PREFIXES.split(' ')).any(|label| label.eq_ignore_ascii_case(run))
}

/// Whether the words before `word` say that it is an id or a digest. An id's label must come directly before it, and
/// does not count in a URL. A digest's label may be a few words away. The id or digest of a secret, as after
/// `api_hash`, does not count.
pub(super) fn is_labelled_as_id(line: &str, word: &str, context: RunContext) -> bool {
    let before = &line[..range_in(line, word).start];
    let runs = before.rsplit(|c: char| !c.is_ascii_alphanumeric()).filter(|run| !run.is_empty());
    let words_of =
        |run: &str| if run.ends_with(char::is_numeric) { vec![run.to_ascii_lowercase()] } else { split_name(run) };
    let nearest_first: Vec<_> =
        runs.take(MAX_WORDS_TO_DIGEST + 1).flat_map(|run| words_of(run).into_iter().rev()).collect();

    let is_its_label = |(distance, label): (usize, &String)| {
        let names_id = list_contains(ID_LABELS, label)
            || (list_contains(ID_PREFIXES, label) && before.ends_with(['_', '-']))
            || (list_contains(NUMBERED_OBJECTS, label) && is_numeric_id(word));
        let names_digest = list_contains(DIGEST_LABELS, label) && is_numeric_id(word) && !word.contains('-');
        let names_secret =
            |owner: &String| owner == "api" || SecretName::parse(owner).is_some_and(|name| name.is_unambiguous);

        let applies = names_digest || (names_id && distance == 0 && !context.is_url());
        applies && !nearest_first.get(distance + 1).is_some_and(names_secret)
    };
    let labels = nearest_first.iter().take(MAX_WORDS_TO_DIGEST).take_while(|word| !is_secret_name(word));
    labels.enumerate().any(is_its_label)
}
