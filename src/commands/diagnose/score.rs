//! `zeta-bft diagnose score`: measures a model on saved evidence.

use super::cases::{self, Case, Grade};
use super::models::{Selection, until_interrupted};
use crate::commands::ask::print;
use crate::commands::error::Failure;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_published::opinion::{HEADING, Opinion};
use zeta_bft_untrusted as untrusted;

/// The subject that the model is told. A case's name would give its cause away.
const SUBJECT: &str = "service";
const FORMAT_HINT: &str = "a case is NAME.txt, from `zeta-bft explain SUBJECT --evidence`, and NAME.toml, with `cause` and \
    `must_match`. The source tree has examples in tests/fixtures/evidence";

/// Score a model on saved evidence with known causes. Each case is one model call.
///
/// Example: zeta-bft diagnose score --cli claude
///
/// Exit code: 0 if the model answered every case, whatever its score; otherwise 1.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The cases: for each, NAME.txt has the evidence and NAME.toml the expected cause.
    #[arg(default_value = "/usr/share/zeta-bft/evidence")]
    directory: PathBuf,
    #[command(flatten)]
    models: Selection,
    /// Print one JSON object with the counts and every answer.
    #[arg(long)]
    json: bool,
}

struct Scored<'a> {
    case: &'a Case,
    opinion: Opinion,
    grade: Grade,
}

pub(super) fn run(args: &Args) -> Result<ExitCode, Failure> {
    let models = args.models.named()?;
    let [model] = &models[..] else {
        return Err(Failure::new("name exactly one model to score").hint("add `--cli NAME`, or `-- COMMAND`"));
    };
    let cases = cases::read(&args.directory).map_err(|error| Failure::new(error).hint(FORMAT_HINT))?;

    let results = until_interrupted(async {
        let mut results = Vec::new();
        for case in &cases {
            let opinion = model.diagnose(SUBJECT, &case.evidence, args.models.time_limit()).await;
            let scored = Scored { case, grade: case.grade(&opinion.reply), opinion };
            if !args.json {
                print(&scored.text())?;
            }
            results.push(scored);
        }
        Ok(results)
    })?;

    print(&if args.json { json(&results) } else { summary(&results) })?;
    Ok(if count(&results, Grade::Failed) == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Scored<'_> {
    fn text(&self) -> String {
        let name = untrusted::line(&self.case.name);
        let expected = untrusted::line(&self.case.cause);
        format!("{name}: {}\n  Expected: {expected}\n  {HEADING}: {}\n", self.grade.as_str(), self.opinion)
    }
}

fn count(results: &[Scored<'_>], grade: Grade) -> usize {
    results.iter().filter(|scored| scored.grade == grade).count()
}

fn summary(results: &[Scored<'_>]) -> String {
    let counts: Vec<_> = Grade::ALL.iter().map(|grade| format!("{} {grade}", count(results, *grade))).collect();
    format!("\nOf {}: {}\n", results.len(), counts.join(", "))
}

fn json(results: &[Scored<'_>]) -> String {
    let entry = |Scored { case, opinion, grade }: &Scored<'_>| json!({ "name": case.name, "grade": grade.as_str(), "expected": case.cause, "model_output": opinion });
    let cases: Vec<_> = results.iter().map(entry).collect();

    let mut report = json!({ "total": results.len(), "cases": cases });
    for &grade in Grade::ALL {
        report[grade.as_str()] = count(results, grade).into();
    }
    format!("{report}\n")
}
