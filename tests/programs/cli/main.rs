//! Tests single commands of the built program: error messages, `diagnose`, `doctor` and `wrap`.

mod bad_input;
mod diagnose;
mod doctor;
mod models;
mod root_program;
mod wrapper;
