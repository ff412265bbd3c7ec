//! Tests of the scheduler in a simulated node, and of the files that the posts share.

mod catalogue;
mod files;
mod month;
mod properties;
mod scenarios;
mod world;
