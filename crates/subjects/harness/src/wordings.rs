//! Error wordings that are not specific to one CLI.
//!
//! A match classifies the tick as an ENVIRONMENT fault, which never causes a restart, so keep patterns narrow. Specific
//! causes come first.

use super::pattern::{Pattern, WordingRule, rules};

/// Captures an HTTP 4xx or 5xx status.
pub(super) static HTTP_STATUS: Pattern = Pattern::new(concat!(
    r#"\b(?:api ?error|http(?:_status)?|status(?:[ _]?code)?|(?:error_|http_)?code|rejected)[\\"':=( ]{1,8}([45]\d\d)\b"#,
    r"|\b([45]\d\d) status code\b|\(([45]\d\d)\) from http",
));

/// Matches text that marks an error as coming from the API.
pub(super) static API_MARKER: Pattern =
    Pattern::new(r"(api ?|gaxios|invalid_request_)error\b|\berror when talking to [\w ]+ api\b|\brequest[ _]id\b");

/// Matches an HTTP 429 error caused by the vendor's capacity, not by the account's quota.
pub(super) static CAPACITY: Pattern =
    Pattern::new(r"\b(no|at) capacity\b|capacity_exhausted\b|overloaded|\bnot your usage limit\b");

/// Matches an error that shows a bug in the CLI or a damaged installation. Such an error is then tested only against
/// the [`RESOURCES`] patterns, because the others could match a path or identifier in its stack trace.
pub(super) static CRASH: Pattern = Pattern::new(concat!(
    r"^(syntax|reference)error\b|\bcannot find (module|package)\b|\bpanicked\b|\bcannot read propert",
    r"|\bis not (a function|a constructor|an object|defined|iterable)\b|\bmaximum call stack\b",
    r"|^(error: )?(unknown|unexpected) (option|argument)|^bun is a fast javascript runtime",
));

/// Matches a line with which a runtime, or a CLI's last handler, reports an exception that nothing else has handled.
pub(super) static UNCAUGHT: Pattern = Pattern::new(concat!(
    r"\b(uncaught|unhandled) ?(promise )?(exception|rejection|[a-z]*error)|^this error originated either by throwing\b",
    r"|^an unexpected critical error|^(node\.js|bun) v\d|^thread '[ -~]*panicked|^panic: |^traceback \(most recent",
));

/// Matches the start of an HTML document, or the title of a bot filter's page.
pub(super) static WEB_PAGE: Pattern =
    Pattern::new(r"<!doctype html|<html\b|\bjust a moment\.\.\.|\battention required!|\bblocked by cloudflare\b");

/// Matches a file-system error as Node.js, Bun, Rust and Go print it. A missing file counts only in a CLI's own
/// directory.
pub(super) static FILE_ERROR: Pattern = Pattern::new(concat!(
    r"\be(acces|perm|rofs|isdir|notdir|loop|io): |\(os error (13|20|21|30|40)\)|\bread-?only ?file ?system\b",
    r"|\boperation not permitted\b",
    r"|\bkind: (permissiondenied|[a-z]*adirectory)\b|\b(open|mkdir|rename|stat) /[!-~]*: (permission denied|[a-z ]*a directory)",
    r"|\b(enoent|eexist): [ -~]*/\.(claude|codex|gemini|qwen|grok|kiro)\b|\b(readonly|unable to open) database\b",
));

/// Matches an error about the CLI's programs and modules, or about a socket.
pub(super) static INSTALLATION: Pattern =
    Pattern::new(r"spawn|\bexec|\bnode_modules/|/claude/versions/|\b(listen|connect|bind)\b");

/// Matches an error about a request that is larger than the model or the API accepts.
pub(super) static TOO_LARGE: Pattern = Pattern::new(concat!(
    r"\bcontext[ _](window|length|limit)|\b(prompt|input|request|payload|entity|string)[ _](is |was )?too[ _](long|large)\b",
    r"|\binput\b[ -~]{0,40}\bexceeds the maximum\b|\bmodel's context\b|\brange of input length\b",
));

/// Matches an error that says nothing but that an operation was cancelled.
pub(super) static CANCELLED: Pattern = Pattern::new(
    r"^\[?(\w*( ?error): )?(context|((the|this) )?(operation|request|task)( was)?) (cancell?ed|aborted)\.?\]?$",
);

/// Matches the error of a CLI that gives up because of an MCP server. The rest of that error is about the server, even
/// if it looks like a crash, a login error or a network fault.
pub(super) static REQUIRED_MCP: Pattern = Pattern::new(concat!(
    r"\brequired mcp servers?\b[ -~]*\b(failed|not|unavailable)\b",
    r"|^error: (invalid mcp config|one or more mcp servers failed)",
));

/// Matches a line with which a CLI asks a person to log in, and waits.
pub(super) static LOGIN_PROMPT: Pattern = Pattern::new(concat!(
    r"\bwaiting for (auth(ori[sz]ation|entication)?|(you to )?(log|sign)[ -]?in)\b",
    r"|\b(enter|paste|confirm) (the|this) (authori[sz]ation|one-time|device|following) code\b|\bpaste code here\b",
    r"|\b(visit|open|navigate to|use) (the|this) [a-z ]*(url|link)\b[a-z ]*\b(authori[sz]e|authenticate|(log|sign) ?in)\b",
));

pub(super) static RESOURCES: &[WordingRule] = rules![
    OutOfMemory: r"\b(heap|process|runtime:|has run) out of memory\b|\bmemory allocation of \d+ bytes failed\b",
    OutOfMemory: r"\benomem\b|\bcannot allocate memory\b",
    DiskFull: r"\bno space left on device\b|\benospc\b|\bdisk quota exceeded\b|\bdisk is full\b",
];

/// Patterns for the error messages of model APIs and their HTTP clients. They are matched only against the error text
/// of a known vendor CLI.
pub(super) static API: &[WordingRule] = rules![
    Setup: r"\bcontext[ _](window|length|limit)|\b(prompt|input|conversation|request|image) (is |was )?too (long|large)\b",
    Setup: r"\bmodel_not_found\b|\b(unknown|invalid|unsupported) model\b|\busage polic(y|ies)\b",
    Setup: r"\bmodels?\b[ -~]{0,80}\b(not found|not exist|not supported|deprecated|retired|no longer available)\b",
    Setup: r"\bapi has not been used in project\b|\baccessnotconfigured\b|\bservice_disabled\b",
    // The CLI refuses its input.
    Setup: r"\berror processing the [!-~]+ command\b|\bunknown slash command\b|\b(empty|invalid) prompt\b",
    Setup: r"\bno (input|prompt) (was )?provided\b|\b(input|prompt) (must be provided|cannot be empty)\b",
    Quota: r"\bspend(ing)? (limit|cap)\b|\bout of credits\b|\b(hit|reached) your [\w' -]*limits?\b",
    Auth: r"\binvalid_grant\b|\b(token|session|login|credentials?) (has |have |is |was )?(been )?(expired|revoked)\b",
    Auth: r"\b(log|sign) ?in again\b|\bnot authenticated\b|\baccount (has been|is|was) (suspended|disabled|deactivated)\b",
    Quota: r"\bbilling_hard_limit|\binsufficient_quota\b|\brate_limit_exceeded\b|\bbilling (is )?(not enabled|disabled)\b",
    Auth: r"\bapi[ _]key[ _](not valid|expired|invalid)\b|\binvalid_api_key\b",
    // Login errors of Amazon Bedrock, Google Vertex AI and Microsoft Azure. Most arise before any request, so they have
    // no HTTP status.
    Auth: r"\b(could not|unable to|failed to) (load|resolve|find|locate|refresh) (the )?(default |aws |google cloud )?credentials\b",
    Auth: r"\b(credentials?provider|tokenprovider|credentialunavailable|aggregateauthentication)error\b",
    Auth: r"\bsecurity token included in the request\b|\b(expiredtoken|unrecognizedclient|invalidsignature)exception\b",
    Auth: r"\baws sso login\b|\bsso session\b|\bgcloud auth\b|\binvalid_rapt\b|\bcould not refresh access token\b",
    Auth: r"\baadsts\d+|\baz login\b|\bazureadtokenprovider\b|\b(default|chained)(azure|token)credential\b",
    Auth: r"\binvalid subscription key\b",
    Auth: r"\bfailed to open (url|browser)\b|\bspawn xdg-open\b",
    VendorDown: r"\boverloaded\b|\bhigh demand\b|\bat capacity\b|\btemporarily unavailable\b|\bserver[ _]error\b",
    NetworkDown: r"\bconnection (error|failed|reset|closed|lost|was closed)\b|\berror sending request\b|\bsocket hang up\b",
    NetworkDown: r"\bself[ -]signed certificate\b|\bcertificate (verif|has expired)|\bissuer certificate\b|\bno such host\b",
    NetworkDown: r"\berror: terminated\b|\bpremature close\b|\berror while reading the server response\b",
    VendorSilent: r"\b(request|operation) (timed out|timeout)\b|\b(idle|setup) timeout\b|\bdeadline[ _]exceeded\b",
];

/// Keywords that identify a login or quota problem in an API error that has neither an HTTP status nor a known wording.
/// Without a match, such an error counts as a `setup` problem.
pub(super) static ACCOUNT: &[WordingRule] = rules![
    Quota: r"\b(quotas?|credits?|billing|balance|payment|allowance)\b",
    Auth: r"\b(credentials?|api[ _-]?key|oauth|log ?in|sign ?in|subscription|(access|refresh) token)\b|authenticat",
];

/// Patterns for error messages that any program may print when it fails.
pub(super) static GENERIC: &[WordingRule] = rules![
    DiskFull: r"\bno space left on device\b|\benospc\b|\bdisk quota exceeded\b|\b(os )?error 28\b",
    Quota: r"\b(usage|rate|quota|token|request|spending)[ _-]limit( has been| was| is)? (reached|exceeded|hit)\b",
    Quota: r"\bquota[ _](has been |was )?(exceeded|exhausted|reached)\b|\bexceeded[ -~]{0,40}\bquota\b|\bout of quota\b",
    Quota: r"\brate[ _-]?limited\b|\brate limit\b|\btoo many requests\b",
    Quota: r"\b(http|status|code|error|api error)\b[ -/:-~]{0,12}\b429\b|\b429\b[ -~]{0,12}\btoo many\b",
    Quota: r"\btry again (at|in|after)\b[ -~]{0,40}\d|\b(limit|quota|usage)\b[ -~]{0,40}\bresets?\b( at| in| on)?\b",
    Quota: r"\bpayment required\b|\binsufficient (credits?|funds|balance)\b",
    Auth: r"\b(http|status|code|error|api error)\b[ -/:-~]{0,12}\b(401|403)\b|\b401\b[ -~]{0,12}\bunauthorized\b",
    Auth: r"\b(invalid|expired|missing|revoked|incorrect) (api[ _-]?key|x-api-key|access token|auth token|credentials)\b",
    Auth: r"\b(not|no longer) (logged|signed) in\b|\blogin required\b|\bplease (log|sign) in\b|\bplease run [ -~]{0,20}login\b",
    Auth: r"\bauth(entication)? (failed|required)\b|\bfailed to authenticate\b|\bunauth(oriz|enticat)ed\b",
    NetworkDown: r"\benotfound\b|\beai_again\b|\bfailed to lookup address\b|\bcould not resolve host\b",
    NetworkDown: r"\btemporary failure in name resolution\b|\bname or service not known\b|\bdns error\b",
    NetworkDown: r"\beconnrefused\b|\beconnreset\b|\benetunreach\b|\behostunreach\b|\betimedout\b",
    NetworkDown: r"\bnetwork is unreachable\b|\bnetwork unreachable\b|\bno route to host\b|\bconnection refused\b",
    NetworkDown: r"\bunable to connect to api\b|\bfetch failed\b|\bstream disconnected before completion\b",
    VendorDown: r"\b(http|status|code|error|api error)\b[ -/:-~]{0,12}\b(500|502|503|504|529)\b",
    VendorDown: r"\bservice (temporarily )?unavailable\b|\bbad gateway\b|\bgateway time-?out\b|\bmodel is overloaded\b",
    VendorDown: r"\b(529|503)\b[ -~]{0,20}\boverloaded\b|\binternal server error\b",
];
