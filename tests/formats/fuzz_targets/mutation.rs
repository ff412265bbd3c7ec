//! Structure-aware mutations.
//!
//! Random byte mutations rarely get past the decoder. One extra byte in a vote invalidates the length prefixes of the
//! vote, its envelope, the certificate and the record, so the decoder rejects the input before any rule runs. Half of
//! libFuzzer's mutations are therefore made here: one field is changed, removed or repeated, and the enclosing lengths
//! are recomputed. In text, a number or a line is changed.

use super::{Reader, framed};
use prost::encoding::{decode_varint, encode_varint};

/// A SplitMix64 random number generator.
pub struct Dice(pub u64);

impl Dice {
    /// A number below `n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % n.max(1) as u64).expect("it is below a usize")
    }

    /// A small number, or a number at the limit of an integer type.
    fn edge(&mut self) -> u64 {
        match [0, 0, 8, 16, 31, 32, 34, 63, 64, 64][self.below(10)] {
            0 => self.below(20) as u64,
            bits => (u64::MAX >> (64 - bits)).wrapping_add(1).wrapping_sub(self.below(3) as u64),
        }
    }
}

/// A mutator for unstructured bytes.
pub type Blind = fn(&[u8], &mut Dice) -> Vec<u8>;

/// Makes one structure-preserving change to a target's input. `None` if the input has no known structure.
pub fn in_form(target: &str, input: &[u8], dice: &mut Dice, blind: Blind) -> Option<Vec<u8>> {
    let (head, changed) = match (target, input.first()?) {
        ("certificate" | "envelope" | "proof", _) => (0, message(input, dice, blind)?),
        ("statement", _) | ("verify", 0) => (1, message(&input[1..], dice, blind)?),
        ("verify", _) => (1, records(&input[1..], 0, dice, blind)?),
        ("journal", 0) | ("k3s_sample", _) => return None,
        ("journal", _) => (6, records(input.get(6..)?, 1, dice, blind)?),
        ("config", _) if dice.below(3) > 0 => (1, line(str::from_utf8(&input[1..]).ok()?, dice, blind)?),
        _ => (0, number(input, dice)?),
    };
    Some([&input[..head], &changed].concat())
}

/// Makes one random change to `parts`: removes an element, duplicates one, swaps two, or mutates one with `within`.
/// `None` if `parts` is empty.
fn one_of<T: Clone>(parts: &mut Vec<T>, dice: &mut Dice, within: impl FnOnce(&mut T, &mut Dice)) -> Option<()> {
    let at = dice.below(parts.len());
    let other = dice.below(parts.len());
    let part = parts.get_mut(at)?;
    match dice.below(12) {
        0 => drop(parts.remove(at)),
        1 => parts.swap(at, other),
        2 => parts.insert(other, parts[at].clone()),
        _ => within(part, dice),
    }
    Some(())
}

/// The value of a protobuf field.
#[derive(Clone)]
enum Value {
    Number(u64),
    Fixed(Vec<u8>),
    Delimited(Vec<u8>),
}

/// Parses a protobuf message into keys and values; `None` if the bytes are not one.
fn fields(mut bytes: &[u8]) -> Option<Vec<(u64, Value)>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let key = decode_varint(&mut bytes).ok().filter(|key| *key >= 8)?;
        let value = match key & 7 {
            0 => Value::Number(decode_varint(&mut bytes).ok()?),
            1 => Value::Fixed(bytes.split_off(..8)?.to_vec()),
            2 => {
                let len = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                Value::Delimited(bytes.split_off(..len)?.to_vec())
            }
            5 => Value::Fixed(bytes.split_off(..4)?.to_vec()),
            _ => return None,
        };
        fields.push((key, value));
    }
    Some(fields)
}

fn message(bytes: &[u8], dice: &mut Dice, blind: Blind) -> Option<Vec<u8>> {
    let mut fields = fields(bytes)?;
    let inner = |bytes: &mut Vec<u8>, dice: &mut Dice| {
        *bytes = message(bytes, dice, blind).unwrap_or_else(|| blind(bytes, dice));
    };

    let mut long: Vec<_> = fields
        .iter_mut()
        .filter_map(|(_, value)| match value {
            // Prefer fields longer than a signature (64 bytes), because they are probably nested messages, which hold
            // most of the fields.
            Value::Delimited(bytes) if bytes.len() > 64 => Some(bytes),
            _ => None,
        })
        .collect();
    if !long.is_empty() && dice.below(3) > 0 {
        inner(long.swap_remove(dice.below(long.len())), dice);
    } else if dice.below(8) == 0 {
        // Add a new field. Protobuf omits zero and empty fields, so mutating existing fields would never reach them.
        let key = (1 + dice.below(24) as u64) << 3;
        fields.push(match dice.below(3) {
            0 => (key | 2, Value::Delimited(vec![b'a'; [0, 16, 32, 300, 4097][dice.below(5)]])),
            _ => (key, Value::Number(dice.edge())),
        });
    } else {
        one_of(&mut fields, dice, |(_, value), dice| match value {
            Value::Number(number) => {
                *number = [dice.edge(), dice.edge(), number.wrapping_add(1), number.wrapping_sub(1)][dice.below(4)];
            }
            Value::Fixed(bytes) => *bytes = dice.edge().to_le_bytes()[..bytes.len()].to_vec(),
            Value::Delimited(bytes) => inner(bytes, dice),
        })?;
    }

    let mut written = Vec::new();
    for (key, value) in fields {
        encode_varint(key, &mut written);
        match value {
            Value::Number(number) => encode_varint(number, &mut written),
            Value::Fixed(bytes) => written.extend(bytes),
            Value::Delimited(bytes) => {
                encode_varint(bytes.len() as u64, &mut written);
                written.extend(bytes);
            }
        }
    }
    Some(written)
}

/// Mutates a sequence of length-prefixed messages. `kind` is the number of tag bytes before each message; those bytes
/// stay unchanged.
fn records(bytes: &[u8], kind: usize, dice: &mut Dice, blind: Blind) -> Option<Vec<u8>> {
    let mut bytes = Reader(bytes);
    let mut records = Vec::new();
    while !bytes.0.is_empty() {
        records.push((bytes.take(kind), bytes.frame().to_vec()));
    }
    one_of(&mut records, dice, |(_, record), dice| {
        *record = message(record, dice, blind).unwrap_or_else(|| blind(record, dice));
    })?;
    Some(records.iter().map(|(kind, record)| [kind, &framed(record)[..]].concat()).collect::<Vec<_>>().concat())
}

/// Mutates one line of TOML: removes, duplicates, moves or uncomments it, or changes one of its quoted strings.
fn line(text: &str, dice: &mut Dice, blind: Blind) -> Option<Vec<u8>> {
    let mut lines: Vec<String> = text.split_inclusive('\n').map(str::to_owned).collect();
    one_of(&mut lines, dice, |line, dice| {
        let mut parts: Vec<String> = line.trim_start_matches(['#', ' ']).split('"').map(str::to_owned).collect();
        let quoted = 1 + 2 * dice.below(parts.len() / 2);
        if let Some(part) = parts.get_mut(quoted).filter(|_| !line.starts_with('#')) {
            *part = String::from_utf8_lossy(&blind(part.as_bytes(), dice)).into_owned();
        }
        *line = parts.join("\"");
    })?;
    Some(lines.concat().into_bytes())
}

/// Replaces one number in a text.
fn number(text: &[u8], dice: &mut Dice) -> Option<Vec<u8>> {
    let from = dice.below(text.len());
    let at = from + text[from..].iter().position(u8::is_ascii_digit)?;
    let digits = text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    Some([&text[..at], dice.edge().to_string().as_bytes(), &text[at + digits..]].concat())
}
