//! What zeta-bft knows about each vendor's CLI, in one module per CLI.

pub(super) mod agy;
pub(super) mod claude;
pub(super) mod codex;
pub(super) mod gemini;
pub(super) mod grok;
pub(super) mod kiro;
pub(super) mod qwen;
