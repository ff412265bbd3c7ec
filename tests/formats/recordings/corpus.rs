//! Replays the committed fuzz corpora. Every seed and every past finding must pass its target's assertions.
//!
//! The targets are in `tests/formats/fuzz_targets`, and `fuzz/README.md` explains how to fuzz them. To regenerate the seeds, run `BLESS=1
//! cargo test --workspace --test recordings corpus`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use targets::mutation::{Dice, in_form};
use testkit::repository;
use zeta_bft_core::protocol::statement::{Codec as _, Receipt};
use zeta_bft_core::wire::Proto;

/// The maximum total size of the corpora, in bytes.
const SIZE: u64 = 1 << 20;
/// The fuzz targets whose seeds are derived from the project's configuration, recordings and tables.
const FROM_FILES: [&str; 4] = ["config", "k3s_journal", "k3s_sample", "ticks"];

fn corpus() -> PathBuf {
    repository().join("fuzz/corpus")
}

/// Every input in the committed fuzz corpus, keyed by fuzz target and file name.
fn inputs() -> BTreeMap<(String, String), Vec<u8>> {
    let mut found = BTreeMap::new();
    let name = |entry: &std::fs::DirEntry| entry.file_name().into_string().unwrap();
    for directory in std::fs::read_dir(corpus()).unwrap() {
        let directory = directory.unwrap();
        for file in std::fs::read_dir(directory.path()).unwrap() {
            let file = file.unwrap();
            found.insert((name(&directory), name(&file)), std::fs::read(file.path()).unwrap());
        }
    }
    found
}

#[test]
fn the_committed_fuzz_seeds_match_the_generated_ones() {
    let seeds = targets::seeds::all(repository());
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
        targets::run(&place.0, bytes);
    }
    let left: Vec<_> =
        kept.keys().filter(|(_, name)| name.starts_with("seed-")).filter(|p| !made.contains_key(p)).collect();
    assert!(left.is_empty(), "nobody makes {left:?}");
}

#[test]
fn every_corpus_input_passes_its_fuzz_target() {
    let inputs = inputs();
    let broken: Vec<_> = inputs
        .iter()
        .filter(|((target, _), bytes)| std::panic::catch_unwind(|| targets::run(target, bytes)).is_err())
        .map(|((target, name), _)| format!("{target}/{name}"))
        .collect();
    assert!(broken.is_empty(), "these break a promise: {broken:#?}");
    let size: usize = inputs.values().map(Vec::len).sum();
    assert!(size as u64 <= SIZE, "the corpora take {size} bytes, of {SIZE}");
}

#[test]
fn every_fuzz_target_has_seed_inputs_and_its_own_source_file() {
    let with_seeds: BTreeSet<_> = inputs().into_keys().map(|(target, _)| target).collect();
    let manifest: toml::Table = std::fs::read_to_string(repository().join("fuzz/Cargo.toml")).unwrap().parse().unwrap();
    let bins = manifest["bin"].as_array().unwrap().iter().map(|bin| bin["name"].as_str().unwrap().to_owned());
    let bins: BTreeSet<String> = bins.collect();
    let known: BTreeSet<String> = targets::TARGETS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!((&with_seeds, &bins), (&known, &known));
    for name in known {
        let code = std::fs::read_to_string(repository().join(format!("fuzz/fuzz_targets/{name}.rs"))).unwrap();
        assert!(code.contains("mod libfuzzer;"), "{name} is another program");
    }
}

/// The benchmark's part `growth` checks that such inputs take linear time.
#[test]
fn every_corpus_input_passes_when_it_is_repeated_to_16_kib() {
    for ((target, name), bytes) in inputs() {
        println!("{target}/{name}");
        targets::run(&target, &targets::lengthened(&bytes, 16 * 1024));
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
            let run = std::panic::catch_unwind(|| targets::run(target, &damaged));
            if let Err(panic) = run {
                println!("{target}/{name}, {time}: {}", data_encoding::HEXLOWER.encode(&damaged));
                std::panic::resume_unwind(panic);
            }
        }
    }
}
