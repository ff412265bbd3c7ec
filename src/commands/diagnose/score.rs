//! `zeta-bft diagnose score`: measures a model on saved evidence.

use super::cases::{self, Grade, ScoringCase};
use super::models::{ModelSelection, until_interrupted};
use crate::commands::ask::print;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_published::opinion::{HEADING, Opinion};
use zeta_bft_untrusted as untrusted;

/// The subject name in every question. The case's own name is not used, because it would give the cause away.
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
    models: ModelSelection,
    /// Print one JSON object with the counts and every answer.
    #[arg(long)]
    json: bool,
}

struct ScoredCase<'a> {
    case: &'a ScoringCase,
    opinion: Opinion,
    grade: Grade,
}

pub(super) fn run(args: &Args) -> Result<ExitCode, Failure> {
    let models = args.models.named_models()?;
    let [model] = &models[..] else {
        return Err(Failure::new("name exactly one model to score").hint("add `--cli NAME`, or `-- COMMAND`"));
    };
    let cases = cases::read_all(&args.directory).map_err(|error| Failure::new(error).hint(FORMAT_HINT))?;

    let results = until_interrupted(async {
        let mut results = Vec::new();
        for case in &cases {
            let opinion = model.diagnose(SUBJECT, &case.evidence, args.models.time_limit()).await;
            let scored = ScoredCase { case, grade: case.grade(&opinion.reply), opinion };
            if !args.json {
                print(&scored.text())?;
            }
            results.push(scored);
        }
        Ok(results)
    })?;

    print(&if args.json { json_report(&results) } else { summary_text(&results) })?;
    Ok(if count_with_grade(&results, Grade::Failed) == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl ScoredCase<'_> {
    fn text(&self) -> String {
        let name = untrusted::safe_line(&self.case.name);
        let expected = untrusted::safe_line(&self.case.cause);
        format!("{name}: {}\n  Expected: {expected}\n  {HEADING}: {}\n", self.grade.as_str(), self.opinion)
    }
}

fn count_with_grade(results: &[ScoredCase<'_>], grade: Grade) -> usize {
    results.iter().filter(|scored| scored.grade == grade).count()
}

fn summary_text(results: &[ScoredCase<'_>]) -> String {
    let counts: Vec<_> =
        Grade::ALL.iter().map(|grade| format!("{} {grade}", count_with_grade(results, *grade))).collect();
    format!("\nOf {}: {}\n", results.len(), counts.join(", "))
}

fn json_report(results: &[ScoredCase<'_>]) -> String {
    let entry = |ScoredCase { case, opinion, grade }: &ScoredCase<'_>| json!({ "name": case.name, "grade": grade.as_str(), "expected": case.cause, "model_output": opinion });
    let cases: Vec<_> = results.iter().map(entry).collect();

    let mut report = json!({ "total": results.len(), "cases": cases });
    for &grade in Grade::ALL {
        report[grade.as_str()] = count_with_grade(results, grade).into();
    }
    format!("{report}\n")
}
