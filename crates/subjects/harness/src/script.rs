//! Reads a script's `#!` line.

/// The program that a script's `#!` line needs. For `env`, that is the program which `env` looks up.
pub fn script_interpreter(script: &str) -> Option<&str> {
    let first_line = script.strip_prefix("#!")?.split('\n').next()?;
    let mut words = first_line.split([' ', '\t']).filter(|word| !word.is_empty());

    match words.next()? {
        // Skip an `env` line with an assignment or an option other than `-S`, which can change the program it finds.
        env if env.ends_with("/env") => {
            words.find(|word| *word != "-S").filter(|word| !word.starts_with('-') && !word.contains('='))
        }
        program => Some(program),
    }
}
