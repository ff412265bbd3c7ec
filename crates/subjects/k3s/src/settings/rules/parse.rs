//! Parses and validates k3s fault rules, both the built-in ones and the operator's.

use super::pattern::{LinePattern, LogRegex};
use super::when::{FailedChecks, RuleConditions};
use super::words::{AnswerWord, ClockWord, DetectedCondition, EndpointWord, UnitWord};
use super::{BuiltInKeys, Rule, RuleAction, SuspectedChanges};
use crate::settings::NodeRole;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use toml::Spanned;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_settings::duration::ConfigDuration;
use zeta_bft_settings::toml_source::{MaybeSpanned, SourceError, SourceFile, SourceLocation, list_alternatives};

/// One `[[faults]]` entry.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultFragment {
    pub name: Spanned<String>,
    pub when: Spanned<WhenFragment>,
    pub class: Spanned<Keyword<ClassWord>>,
    pub act: MaybeSpanned<Keyword<RuleAction>>,
    pub page: Option<bool>,
    pub frozen: MaybeSpanned<bool>,
    pub veto: MaybeSpanned<bool>,
    pub ignorable: MaybeSpanned<bool>,
    ignored_with: MaybeSpanned<String>,
    general: MaybeSpanned<bool>,
    no_restart: MaybeSpanned<bool>,
    restart_advice: MaybeSpanned<String>,
    suspects: MaybeSpanned<SuspectedChanges>,
    pub reason: MaybeSpanned<Keyword<Reason>>,
    pub says: Spanned<String>,
}

/// A rule's `when = { … }` table.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WhenFragment {
    role: Option<NodeRole>,
    unit: Keywords<UnitWord>,
    older_than: Option<ConfigDuration>,
    ping: Keywords<AnswerWord>,
    livez: Keywords<AnswerWord>,
    readyz: Keywords<AnswerWord>,
    kubelet: Keywords<AnswerWord>,
    kube_proxy: Keywords<AnswerWord>,
    any: Keywords<AnswerWord>,
    all: Keywords<AnswerWord>,
    api: Keywords<AnswerWord>,
    answered: Keywords<EndpointWord>,
    checks_only: Option<Vec<String>>,
    checks_any: Option<Vec<String>>,
    checks_unnamed: Option<bool>,
    node_ready: Option<bool>,
    fatal: MaybeSpanned<String>,
    log: MaybeSpanned<String>,
    even_if_healthy: Option<bool>,
    detected: MaybeSpanned<DetectedCondition>,
    fatal_line: Option<bool>,
    same_fatal: Option<u32>,
    ended_runs: Option<u32>,
    free_bytes_below: Option<ByteSize>,
    free_inodes_below: Option<u64>,
    disk_read_only: Option<bool>,
    certificate_within: Option<ConfigDuration>,
    ca_within: Option<ConfigDuration>,
    in_window: Option<bool>,
    clock: Keywords<ClockWord>,
    empty_files: Option<bool>,
    others_failing: Option<u8>,
    others_well: Option<bool>,
    datastore_well: Option<bool>,
}

/// An enum whose values are written as keywords.
pub(crate) trait Vocabulary: Copy + 'static {
    /// Each keyword with its value, in the order in which errors list them.
    fn words() -> impl Iterator<Item = (&'static str, Self)>;

    fn expected() -> String {
        list_alternatives(&Self::words().map(|(word, _)| word).collect::<Vec<_>>())
    }
}

macro_rules! vocabulary {
    ($($type:ident),*) => { $(
        impl Vocabulary for $type {
            fn words() -> impl Iterator<Item = (&'static str, Self)> {
                Self::ALL.iter().map(|value| (value.as_str(), *value))
            }
        }
    )* };
}
vocabulary!(RuleAction, AnswerWord, ClockWord, EndpointWord, Reason, UnitWord);

/// The value of a rule's `class` key.
#[derive(Clone, Copy, Debug)]
pub struct ClassWord(Option<FaultClass>);

impl Vocabulary for ClassWord {
    fn words() -> impl Iterator<Item = (&'static str, Self)> {
        let faults = FaultClass::ALL.iter().filter(|class| **class != FaultClass::Hang);
        [("healthy", Self(None))].into_iter().chain(faults.map(|class| (class.as_str(), Self(Some(*class)))))
    }
}

/// A value that is written as one of the keywords of its [`Vocabulary`].
#[derive(Clone, Copy, Debug)]
pub struct Keyword<T>(pub T);

impl<'de, T: Vocabulary> Deserialize<'de> for Keyword<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text<T>(PhantomData<T>);
        impl<T: Vocabulary> Visitor<'_> for Text<T> {
            type Value = Keyword<T>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&T::expected())
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Keyword<T>, E> {
                // Use serde's wording, from which the error report derives its "did you mean" hint.
                let unknown = || E::custom(format!("unknown variant `{text}`, expected one of {}", T::expected()));
                let (_, value) = T::words().find(|(word, _)| *word == text).ok_or_else(unknown)?;
                Ok(Keyword(value))
            }
        }
        deserializer.deserialize_str(Text(PhantomData))
    }
}

/// One keyword, or a list of them. Empty only if the key is absent.
#[derive(Clone, Debug)]
pub(crate) struct Keywords<T>(Vec<T>);

impl<T> Default for Keywords<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Vocabulary> Deserialize<'de> for Keywords<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrMany<T>(PhantomData<T>);
        impl<'de, T: Vocabulary> Visitor<'de> for OneOrMany<T> {
            type Value = Keywords<T>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}, or a list of them", T::expected())
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Keywords<T>, E> {
                let Keyword(word) = Keyword::<T>::deserialize(serde::de::value::StrDeserializer::new(text))?;
                Ok(Keywords(vec![word]))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Keywords<T>, A::Error> {
                let mut words = Vec::new();
                while let Some(Keyword(word)) = list.next_element()? {
                    words.push(word);
                }
                if words.is_empty() {
                    return Err(A::Error::custom("the list is empty: add a value or remove the key"));
                }
                Ok(Keywords(words))
            }
        }
        deserializer.deserialize_any(OneOrMany(PhantomData))
    }
}

/// A size in bytes, written with a unit.
#[derive(Clone, Copy, Debug)]
struct ByteSize(u64);

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match parse_bytes(&text) {
            Some(bytes) => Ok(Self(bytes)),
            None => Err(D::Error::custom(format!(
                "invalid size `{text}`: use a whole number and a unit, such as \"64MiB\""
            ))),
        }
    }
}

/// Parses a size such as `64MiB` into bytes.
fn parse_bytes(text: &str) -> Option<u64> {
    let units: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];
    let (number, unit_bytes) = units.into_iter().find_map(|(unit, bytes)| Some((text.strip_suffix(unit)?, bytes)))?;
    number.trim().parse::<u64>().ok()?.checked_mul(unit_bytes)
}

/// Parses a file that contains only rules. Returns each rule together with the keys that only built-in rules may set.
/// `name` identifies the file in errors.
#[cfg(test)]
pub(crate) fn parse_rules_file(text: &str, name: &str) -> Result<Vec<(Rule, BuiltInKeys)>, SourceError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct RulesFile {
        faults: Vec<FaultFragment>,
    }

    let source = Arc::new(SourceFile { name: name.into(), text: text.into() });
    let file: RulesFile =
        toml::from_str(text).map_err(|error| zeta_bft_settings::toml_source::convert_toml_error(&source, &error))?;

    let mut taken_names = BTreeSet::new();
    let mut rules = Vec::<(Rule, BuiltInKeys)>::new();
    for fault in &file.faults {
        let rule = parse_rule(&source, fault, &mut taken_names, compile_pattern)?;
        let keys = built_in_keys(fault);
        let is_specific = rule.when.fatal.is_some() && !keys.is_general;
        if is_specific && let Some((general, _)) = rules.iter().find(|(_, earlier)| earlier.is_general) {
            let message = format!("move this rule above the general rule `{}`, or mark it `general`", general.name);
            return Err(SourceLocation { source, span: fault.name.span() }.error(message));
        }
        rules.push((rule, keys));
    }
    Ok(rules)
}

fn is_true(written: &MaybeSpanned<bool>) -> bool {
    written.as_ref().is_some_and(|flag| *flag.get_ref())
}

/// Extracts the keys of `fault` that only a built-in rule may set.
fn built_in_keys(fault: &FaultFragment) -> BuiltInKeys {
    BuiltInKeys {
        detected: fault.when.get_ref().detected.as_ref().map(|detected| *detected.get_ref()),
        is_general: is_true(&fault.general),
        rules_out_restart: is_true(&fault.no_restart),
        text_without_restart_advice: fault.restart_advice.is_some().then(|| fault.says.get_ref().clone()),
        ignored_with: fault.ignored_with.as_ref().map(|name| name.get_ref().clone()),
        suspects: fault.suspects.as_ref().map_or(SuspectedChanges::All, |suspects| *suspects.get_ref()),
    }
}

/// Parses the built-in rules, leaving their patterns to be compiled on first use. Rules are parsed one at a time to
/// limit peak memory, which the allocator would not return to the system.
pub(crate) fn built_in_rules() -> impl Iterator<Item = (Rule, BuiltInKeys)> {
    const VALID: &str = "a test reads the built-in rules";
    super::BUILT_IN_RULES.split("\n[[faults]]\n").skip(1).map(|text| {
        let source = Arc::new(SourceFile { name: "faults.toml".into(), text: text.into() });
        let fault = toml::from_str(text).expect(VALID);
        let rule = parse_rule(&source, &fault, &mut BTreeSet::new(), |text, _| Ok(LogRegex::lazy(text)));
        (rule.expect(VALID), built_in_keys(&fault))
    })
}

/// The name of a built-in rule, and whether `ignored_faults` may list it.
pub(crate) struct BuiltInName {
    pub(crate) name: String,
    pub(crate) is_ignorable: bool,
}

pub(crate) fn built_in_names() -> Vec<BuiltInName> {
    built_in_rules().map(|(rule, _)| BuiltInName { name: rule.name, is_ignorable: rule.ignorable }).collect()
}

/// Validates the operator's rules. They may not reuse the name of a built-in rule.
pub(crate) fn parse_operator_rules(
    source: &Arc<SourceFile>,
    fragments: &[FaultFragment],
) -> Result<Vec<Rule>, SourceError> {
    let built_in = built_in_names();
    let mut taken_names = BTreeSet::new();
    let checked = |fault: &FaultFragment| {
        let locate = |span| SourceLocation { source: source.clone(), span };
        let name = fault.name.get_ref();
        if built_in.iter().any(|rule| rule.name == *name) {
            let message = format!("`{name}` is the name of a built-in rule: choose another name");
            return Err(locate(fault.name.span()).error(message));
        }
        if let Some(ignorable) = &fault.ignorable {
            return Err(locate(ignorable.span())
                .error("`ignorable` is for built-in rules only: to disable your own rule, delete it"));
        }
        for (key, span) in [
            ("detected", fault.when.get_ref().detected.as_ref().map(Spanned::span)),
            ("restart_advice", fault.restart_advice.as_ref().map(Spanned::span)),
            ("general", fault.general.as_ref().map(Spanned::span)),
            ("no_restart", fault.no_restart.as_ref().map(Spanned::span)),
            ("suspects", fault.suspects.as_ref().map(Spanned::span)),
            ("ignored_with", fault.ignored_with.as_ref().map(Spanned::span)),
        ] {
            if let Some(span) = span {
                return Err(locate(span).error(format!("`{key}` is for built-in rules only")));
            }
        }

        let rule = parse_rule(source, fault, &mut taken_names, compile_pattern)?;
        if rule.veto && rule.act != RuleAction::None {
            let place = locate(fault.veto.as_ref().map_or_else(|| fault.name.span(), Spanned::span));
            return Err(place.error("a rule with `veto` cannot have an `act`: remove one of them"));
        }
        Ok(rule)
    };

    fragments.iter().map(checked).collect()
}

/// Validates one `[[faults]]` entry and builds its rule. `taken_names` holds the names of the earlier rules, and gains
/// this one's. `build_pattern` builds each of its regular expressions.
fn parse_rule(
    source: &Arc<SourceFile>,
    fault: &FaultFragment,
    taken_names: &mut BTreeSet<String>,
    build_pattern: fn(&str, SourceLocation) -> Result<LogRegex, SourceError>,
) -> Result<Rule, SourceError> {
    let locate = |span| SourceLocation { source: source.clone(), span };
    let name = fault.name.get_ref();
    let kebab = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let is_valid_name =
        (1..=64).contains(&name.len()) && name.bytes().all(kebab) && !name.starts_with('-') && name != "none";
    if !is_valid_name {
        let message =
            format!("invalid rule name `{name}`: use 1 to 64 characters from a-z, 0-9 and `-`, such as `api-silent`");
        return Err(locate(fault.name.span()).error(message));
    }
    if !taken_names.insert(name.clone()) {
        return Err(locate(fault.name.span()).error(format!("two rules are named `{name}`")));
    }

    let says = match &fault.restart_advice {
        Some(advice) => format!("{} {}", fault.says.get_ref(), advice.get_ref()),
        None => fault.says.get_ref().clone(),
    };
    if says.trim().is_empty() || says.chars().count() > 200 || says.chars().any(char::is_control) {
        return Err(locate(fault.says.span()).error("`says` must be one line of 1 to 200 characters"));
    }

    let when = parse_conditions(&locate(fault.when.span()), fault.when.get_ref(), |text| {
        build_pattern(text.get_ref(), locate(text.span()))
    })?;
    let class = fault.class.get_ref().0.0;
    let act = fault.act.as_ref().map_or(RuleAction::None, |act| act.get_ref().0);
    let place_of = |written: Option<std::ops::Range<usize>>| locate(written.unwrap_or_else(|| fault.class.span()));

    let allowed_acts: &[RuleAction] = match class {
        Some(FaultClass::Crash) => &[RuleAction::None, RuleAction::Restart, RuleAction::MoveAside],
        Some(FaultClass::Broken) => {
            &[RuleAction::None, RuleAction::Restart, RuleAction::PlannedRestart, RuleAction::MoveAside]
        }
        Some(FaultClass::Environment) => &[RuleAction::None, RuleAction::CopyAside],
        _ => &[RuleAction::None],
    };
    if !allowed_acts.contains(&act) {
        let words: Vec<_> = allowed_acts.iter().map(|act| act.as_str()).collect();
        let class = class.map_or("healthy", FaultClass::as_str);
        let message = format!("act `{act}` cannot be used with class {class}: use {}", list_alternatives(&words));
        return Err(place_of(fault.act.as_ref().map(Spanned::span)).error(message));
    }
    let matches_only_exits = !when.unit.is_empty() && when.unit.iter().all(|word| word.has_exited());
    if class == Some(FaultClass::Crash) && !matches_only_exits {
        let message = "class CRASH needs unit = \"failed\" or \"auto-restart\" in `when`";
        return Err(locate(fault.class.span()).error(message));
    }

    let frozen = is_true(&fault.frozen);
    let veto = is_true(&fault.veto);
    let votable = class.is_some_and(FaultClass::is_votable);
    if votable && let Some(log) = &fault.when.get_ref().log {
        let message =
            "`log` cannot be used with CRASH or BROKEN: pods can influence the log, so it must not cause a repair";
        return Err(locate(log.span()).error(message));
    }
    if frozen && !matches!(class, None | Some(FaultClass::Unknown)) {
        let message = "`frozen` needs class UNKNOWN or healthy";
        return Err(place_of(fault.frozen.as_ref().map(Spanned::span)).error(message));
    }
    if veto && (votable || class.is_none()) {
        let message = "`veto` cannot be used with class CRASH, BROKEN or healthy";
        return Err(place_of(fault.veto.as_ref().map(Spanned::span)).error(message));
    }

    let reason = fault.reason.as_ref().map(|reason| reason.get_ref().0);
    Ok(Rule {
        name: name.clone(),
        when,
        class,
        act,
        page: fault.page.unwrap_or(false),
        frozen,
        veto,
        ignorable: is_true(&fault.ignorable),
        reason,
        says,
    })
}

/// Validates a rule's `when` table and builds its conditions. Errors are reported at `place`.
fn parse_conditions(
    place: &SourceLocation,
    written: &WhenFragment,
    build_pattern: impl Fn(&Spanned<String>) -> Result<LogRegex, SourceError>,
) -> Result<RuleConditions, SourceError> {
    let compiled = |text: &MaybeSpanned<String>| text.as_ref().map(&build_pattern).transpose();
    let exit = compiled(&written.fatal)?;
    let log = compiled(&written.log)?;
    if written.even_if_healthy.is_some() && log.is_none() {
        return Err(place.error("`even_if_healthy` needs a `log` pattern"));
    }
    let even_if_healthy = written.even_if_healthy.unwrap_or(false);
    let fatal = (exit.is_some() || log.is_some()).then_some(LinePattern { fatal: exit, log, even_if_healthy });

    let checks: Vec<_> = [
        written.checks_only.clone().map(FailedChecks::Only),
        written.checks_any.clone().map(FailedChecks::Any),
        (written.checks_unnamed == Some(true)).then_some(FailedChecks::Unnamed),
    ]
    .into_iter()
    .flatten()
    .collect();
    if checks.len() > 1 {
        return Err(place.error("use only one of `checks_only`, `checks_any` and `checks_unnamed`"));
    }
    if written.others_failing.is_some_and(|percent| !(1..=100).contains(&percent)) {
        return Err(place.error("`others_failing` must be a percentage from 1 to 100"));
    }

    let ports = [
        (EndpointWord::Ping, &written.ping),
        (EndpointWord::Livez, &written.livez),
        (EndpointWord::Readyz, &written.readyz),
        (EndpointWord::Kubelet, &written.kubelet),
        (EndpointWord::KubeProxy, &written.kube_proxy),
    ];
    let when = RuleConditions {
        role: written.role,
        unit: written.unit.0.clone(),
        older_than: written.older_than.map(|length| length.0),
        ports: ports
            .iter()
            .filter(|(_, words)| !words.0.is_empty())
            .map(|(port, words)| (*port, words.0.clone()))
            .collect(),
        any: written.any.0.clone(),
        all: written.all.0.clone(),
        api: written.api.0.clone(),
        answered: written.answered.0.clone(),
        checks: checks.into_iter().next(),
        node_ready: written.node_ready,
        fatal,
        fatal_line: written.fatal_line,
        same_fatal: written.same_fatal,
        ended_runs: written.ended_runs,
        free_bytes_below: written.free_bytes_below.map(|size| size.0),
        free_inodes_below: written.free_inodes_below,
        disk_read_only: written.disk_read_only,
        certificate_within: written.certificate_within.map(|length| length.0),
        ca_within: written.ca_within.map(|length| length.0),
        in_window: written.in_window,
        clock: written.clock.0.clone(),
        empty_files: written.empty_files,
        others_failing: written.others_failing,
        others_well: written.others_well,
        datastore_well: written.datastore_well,
    };

    if when.is_empty() && written.detected.is_none() {
        return Err(place.error("`when` has no condition, so the rule would always match"));
    }
    Ok(when)
}

/// Compiles a pattern now, and refuses one that is invalid or matches every line.
fn compile_pattern(text: &str, place: SourceLocation) -> Result<LogRegex, SourceError> {
    let pattern = LogRegex::compile(text).map_err(|error| {
        let why = error.to_string();
        let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
        place.error_with_remark("invalid regular expression", why)
    })?;
    if pattern.is_match("") {
        return Err(place.error("this pattern matches every line"));
    }
    Ok(pattern)
}
