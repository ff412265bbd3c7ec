//! Tests single commands of the built program: error messages, `diagnose`, `doctor` and `wrap`.

mod bad_input;
mod diagnose;
mod doctor;
mod models;
#[path = "../../support/process.rs"]
mod process;
mod root_program;
#[path = "../../support/slots.rs"]
mod slots;
mod wrapper;
