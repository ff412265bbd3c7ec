//! The entry points for libFuzzer. Every fuzz target includes this module, which selects the target by the binary's
//! name.

use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};
use targets::mutation::{Dice, in_form};

const TARGET: &str = env!("CARGO_BIN_NAME");

fuzz_target!(|data: &[u8]| {
    targets::run_in_time(TARGET, data);
});

fuzz_mutator!(|data: &mut [u8], size: usize, most: usize, seed: u32| {
    let mut dice = Dice(seed.into());
    let changed = if dice.below(2) == 0 { in_form(TARGET, &data[..size], &mut dice, blind) } else { None };
    match changed {
        Some(changed) if changed.len() <= most => {
            data[..changed.len()].copy_from_slice(&changed);
            changed.len()
        }
        _ => fuzzer_mutate(data, size, most),
    }
});

/// Applies one of libFuzzer's built-in mutations, which use its dictionary and the values seen in comparisons.
fn blind(bytes: &[u8], _: &mut Dice) -> Vec<u8> {
    let mut room = [bytes, &[0; 64]].concat();
    let most = room.len();
    let len = fuzzer_mutate(&mut room, bytes.len(), most);
    room.truncate(len);
    room
}
