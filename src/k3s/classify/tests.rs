//! The table and its judge, held against the fixtures, against looks in a row, and against chance.

pub(in crate::k3s) mod bench;
mod bounds;
mod chance;
mod logs;
mod rows;
mod time;
