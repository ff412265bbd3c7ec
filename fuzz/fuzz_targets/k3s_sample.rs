#![no_main]
mod libfuzzer;
