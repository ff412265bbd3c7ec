//! Replays the committed fuzz corpora. Every seed and every past finding must pass its target's assertions within the
//! time limit.
//!
//! The targets are in `fuzz/src`, and `fuzz/README.md` explains how to fuzz them. To regenerate the seeds, run `BLESS=1
//! cargo test --test recordings corpus`.

#[path = "../../../fuzz/src/lib.rs"]
mod targets;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use targets::mutation::{Dice, in_form};
use zeta_bft::protocol::statement::{Codec as _, Receipt};
use zeta_bft::wire::Proto;

/// The maximum total size of the corpora, in bytes.
const SIZE: u64 = 1 << 20;
/// The factor by which this debug build may exceed the fuzzer's time limits.
const SLOW: u32 = 6;
/// The fuzz targets whose seeds are derived from the project's configuration, recordings and tables.
const FROM_FILES: [&str; 4] = ["config", "k3s_journal", "k3s_look", "ticks"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn corpus() -> PathBuf {
    root().join("fuzz/corpus")
}

/// Every input in the committed fuzz corpus, keyed by fuzz target and file name.
fn inputs() -> BTreeMap<(String, String), Vec<u8>> {
    let mut found = BTreeMap::new();
    let name = |entry: &std::fs::DirEntry| entry.file_name().into_string().unwrap();
    for folder in std::fs::read_dir(corpus()).unwrap() {
        let folder = folder.unwrap();
        for file in std::fs::read_dir(folder.path()).unwrap() {
            let file = file.unwrap();
            found.insert((name(&folder), name(&file)), std::fs::read(file.path()).unwrap());
        }
    }
    found
}

#[test]
fn the_committed_fuzz_seeds_match_the_generated_ones() {
    let seeds = targets::seeds::all(root());
    if std::env::var_os("BLESS").is_some() {
        for (target, name, bytes) in &seeds {
            std::fs::create_dir_all(corpus().join(target)).unwrap();
            std::fs::write(corpus().join(target).join(name), bytes).unwrap();
        }
    }
    let kept = inputs();
    let made: BTreeMap<_, _> =
        seeds.into_iter().map(|(target, name, bytes)| ((target.to_owned(), name), bytes)).collect();
    for (place, bytes) in &made {
        let kept = kept.get(place).unwrap_or_else(|| panic!("{place:?} is missing: BLESS=1 writes it"));
        // Tolerate an outdated seed if it is derived from a project file, since that file may have been edited.
        let edited = FROM_FILES.contains(&place.0.as_str());
        assert!(edited || kept == bytes, "{place:?} is not as it is made: BLESS=1 writes it anew");
        targets::run(&place.0, bytes, SLOW);
    }
    let left: Vec<_> =
        kept.keys().filter(|(_, name)| name.starts_with("seed-")).filter(|p| !made.contains_key(p)).collect();
    assert!(left.is_empty(), "nobody makes {left:?}");
}

#[test]
fn every_corpus_input_passes_its_fuzz_target_within_the_time_limit() {
    let inputs = inputs();
    let broken: Vec<_> = inputs
        .iter()
        .filter(|((target, _), bytes)| std::panic::catch_unwind(|| targets::run(target, bytes, SLOW)).is_err())
        .map(|((target, name), _)| format!("{target}/{name}"))
        .collect();
    assert!(broken.is_empty(), "these break a promise: {broken:#?}");
    let size: usize = inputs.values().map(Vec::len).sum();
    assert!(size as u64 <= SIZE, "the corpora take {size} bytes, of {SIZE}");
}

#[test]
fn every_fuzz_target_has_seed_inputs_and_its_own_source_file() {
    let with_seeds: BTreeSet<_> = inputs().into_keys().map(|(target, _)| target).collect();
    let manifest: toml::Table = std::fs::read_to_string(root().join("fuzz/Cargo.toml")).unwrap().parse().unwrap();
    let bins = manifest["bin"].as_array().unwrap().iter().map(|bin| bin["name"].as_str().unwrap().to_owned());
    let bins: BTreeSet<String> = bins.collect();
    let known: BTreeSet<String> = targets::TARGETS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!((&with_seeds, &bins), (&known, &known));
    for name in known {
        let code = std::fs::read_to_string(root().join(format!("fuzz/fuzz_targets/{name}.rs"))).unwrap();
        assert!(code.contains("mod libfuzzer;"), "{name} is another program");
    }
}

/// Repeats each input until it is 4 KiB long, then 16 KiB, to expose processing time that grows faster than the size.
#[test]
fn processing_time_is_linear_in_the_input_size() {
    for ((target, name), bytes) in inputs() {
        let head = bytes.len().min(6);
        let (head, body) = bytes.split_at(head);
        if body.is_empty() {
            continue;
        }
        let took = |len: usize| {
            let pumped: Vec<u8> = head.iter().chain(body.iter().cycle().take(len)).copied().collect();
            let begun = targets::cpu_time();
            targets::run(&target, &pumped, SLOW);
            targets::cpu_time().saturating_sub(begun)
        };
        let short = took(4 * 1024);
        let long = took(16 * 1024);
        println!("{target}/{name}: {short:?}, then {long:?}");
        // The long input is 4 times as long, so linear cost takes 4 times the time and quadratic cost 16 times. Allow a
        // factor of 8.
        assert!(long <= short * 8 + Duration::from_millis(50), "{target}/{name}: {short:?}, then {long:?}");
    }
}

/// Applies up to four random edits: truncate, delete, repeat, splice from `other`, or change a byte.
fn damaged(input: &[u8], other: &[u8], dice: &mut Dice) -> Vec<u8> {
    let mut bytes = input.to_vec();
    for _ in 0..=dice.below(4) {
        let at = dice.below(bytes.len());
        let end = (at + 1 + dice.below(40)).min(bytes.len());
        match dice.below(6) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => bytes.extend_from_within(at..end),
            3 => {
                let from = dice.below(other.len());
                let stretch = other[from..(from + 40).min(other.len())].to_vec();
                bytes.splice(at..at, stretch);
            }
            _ if bytes.is_empty() => {}
            4 => bytes[at] = [0, 1, 0x7f, 0x80, 0xff, b'\n', 0x1b, b'"'][dice.below(8)],
            _ => bytes[at] ^= 1 << dice.below(8),
        }
    }
    bytes
}

fn blind(bytes: &[u8], dice: &mut Dice) -> Vec<u8> {
    damaged(bytes, bytes, dice)
}

#[test]
fn the_fuzz_mutator_can_lengthen_a_vote_inside_a_receipt_without_breaking_the_encoding() {
    let votes = |bytes: &[u8]| {
        let receipt: Receipt = Proto.decode(bytes).ok()?;
        receipt.certificate?.votes.iter().map(|vote| vote.payload.len()).max()
    };
    let seed = std::fs::read(corpus().join("certificate/seed-intent")).unwrap();
    let mut dice = Dice(7);
    let changed = (0..1000).filter_map(|_| in_form("certificate", &seed, &mut dice, blind));
    let longer = changed.filter(|changed| votes(changed) > votes(&seed)).count();
    assert!(longer >= 10, "{longer} of 1000");
}

/// A small fuzz run without a fuzzer: `ZETA_BFT_MUTATIONS` mutations of each input, 48 by default.
#[test]
fn randomly_mutated_corpus_inputs_pass_their_fuzz_targets() {
    let times = std::env::var("ZETA_BFT_MUTATIONS").map_or(48, |times| times.parse().unwrap());
    let inputs: Vec<_> = inputs().into_iter().collect();
    let mut dice = Dice(7);
    for ((target, name), bytes) in &inputs {
        let family: Vec<_> = inputs.iter().filter(|((other, _), _)| other == target).collect();
        for time in 0..times {
            let (_, other) = family[dice.below(family.len())];
            let formed = if time % 2 == 0 { in_form(target, bytes, &mut dice, blind) } else { None };
            let damaged = formed.unwrap_or_else(|| damaged(bytes, other, &mut dice));
            let run = std::panic::catch_unwind(|| targets::run(target, &damaged, SLOW));
            if let Err(panic) = run {
                println!("{target}/{name}, {time}: {}", data_encoding::HEXLOWER.encode(&damaged));
                std::panic::resume_unwind(panic);
            }
        }
    }
}
