//! Checks that the parsers and the masker take time in proportion to their input.

use crate::table::Table;
use std::fs;
use std::time::Duration;
use targets::{cpu_time, lengthened, run_in_time};
use testkit::system::lab::Unavailable;
use zeta_bft_untrusted::mask::mask;

/// Constructed text that a careless search for secrets would read again and again.
const REPEATED: [&str; 9] =
    ["password=a ", "token:(", "Zq7x/", "a.", "!", "id 0a1b2c3d4e5f6a7b8c9d ", "\\n", "key' ", "Zq7xKp9wLm2v "];
/// Added to both times of an input, so that the noise of a very short run decides nothing.
const FLOOR: Duration = Duration::from_millis(1);

/// The CPU times of a short input and a longer one.
struct Growth {
    name: String,
    short: Duration,
    long: Duration,
}

impl Growth {
    fn of(name: String, sizes: [usize; 2], time: impl Fn(usize) -> Duration) -> Self {
        let [short, long] = sizes.map(|size| time(size) + FLOOR);
        Self { name, short, long }
    }

    fn ratio(&self) -> f64 {
        self.long.div_duration_f64(self.short)
    }
}

pub fn measure(table: &mut Table) -> Result<(), Unavailable> {
    // A quadratic search would take 256 and 16 times as long.
    add_worst(table, "Masking 16 times the text", REPEATED.map(of_masking), 64.0);
    add_worst(table, "Parsing 4 times the input", of_corpus()?, 8.0);
    Ok(())
}

fn of_masking(unit: &str) -> Growth {
    mask(unit); // compiles the patterns
    Growth::of(format!("{unit:?}"), [1000, 16_000], |repeats| {
        let line = unit.repeat(repeats);
        let begun = cpu_time();
        mask(&line);
        cpu_time().saturating_sub(begun)
    })
}

/// Panics if an input of the fuzz corpus exceeds the fuzzer's time limit.
fn of_corpus() -> std::io::Result<Vec<Growth>> {
    let mut all = Vec::new();
    for (target, _) in targets::TARGETS {
        for file in fs::read_dir(testkit::repository().join("fuzz/corpus").join(target))? {
            let file = file?;
            let input = fs::read(file.path())?;
            run_in_time(target, &input);

            let name = format!("{target}/{}", file.file_name().display());
            all.push(Growth::of(name, [4 * 1024, 16 * 1024], |length| {
                run_in_time(target, &lengthened(&input, length))
            }));
        }
    }
    Ok(all)
}

fn add_worst(table: &mut Table, what: &str, all: impl IntoIterator<Item = Growth>, target: f64) {
    let worst = all.into_iter().max_by(|a, b| a.ratio().total_cmp(&b.ratio())).expect("there are inputs");
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;

    let what = format!("{what}, at worst ({})", worst.name);
    table.ratio(&what, "ms", ms(worst.long), ("the short one", ms(worst.short)), Some(target));
}
