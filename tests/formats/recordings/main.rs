//! Replays recorded input: the fuzz corpora and the output of the vendors' CLIs.

mod corpus;
mod vendor;
