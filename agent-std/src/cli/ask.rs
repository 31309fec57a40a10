//! Questions on the terminal.

use agent_base::os::HiddenInput;

use super::context::Context;

/// Maximum length of an answer in bytes. All names, keys and passwords are shorter.
const LONGEST: usize = 1024;

/// Lists `options` with numbers, and returns the index of the one that the user chooses by its number or its text.
///
/// # Errors
/// The input has ended.
pub fn choice(context: &mut Context<'_>, question: &str, options: &[String]) -> Result<usize, String> {
    for (number, option) in (1..).zip(options) {
        context.complain(&format!("{number}  {option}"));
    }
    loop {
        let answer = line(context, question)?;
        let by_number = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let by_text = || options.iter().position(|option| option.split(' ').next() == Some(&answer));
        match by_number.filter(|index| *index < options.len()).or_else(by_text) {
            Some(index) => return Ok(index),
            None => context.complain(&format!("give a number from 1 to {}", options.len())),
        }
    }
}

/// Asks a question whose answer is no, unless the user types yes.
///
/// # Errors
/// The input has ended.
pub fn confirm(context: &mut Context<'_>, question: &str) -> Result<bool, String> {
    Ok(matches!(line(context, &format!("{question} (y/N)"))?.to_lowercase().as_str(), "y" | "yes"))
}

/// Repeats `ask` until its answer is valid. Its outer error ends the dialog, and the inner one says what is wrong.
pub fn valid(
    context: &mut Context<'_>,
    mut ask: impl FnMut(&mut Context<'_>) -> Result<Result<(), String>, String>,
) -> Result<(), String> {
    while let Err(why) = ask(context)? {
        context.complain(&why);
    }
    Ok(())
}

/// Asks a question, and returns the answer without surrounding white space.
pub fn line(context: &mut Context<'_>, question: &str) -> Result<String, String> {
    Ok(typed(context, question)?.trim().to_owned())
}

/// Asks a question, and returns the line that the user types.
fn typed(context: &mut Context<'_>, question: &str) -> Result<String, String> {
    let _ = write!(context.err, "{question}: ").and_then(|()| context.err.flush());
    let (mut answer, mut byte) = (Vec::new(), [0]);
    loop {
        match context.input.read(&mut byte) {
            Ok(0) => return Err("The input has ended, and nothing was written".to_owned()),
            Ok(_) if byte == *b"\n" => {
                // Lines end with both characters on Windows.
                answer.pop_if(|last| *last == b'\r');
                return Ok(String::from_utf8_lossy(&answer).into_owned());
            }
            Ok(_) if answer.len() == LONGEST => return Err(format!("The answer is longer than {LONGEST} bytes")),
            Ok(_) => answer.extend(byte),
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(format!("Error reading the answer: {error}")),
        }
    }
}

/// Asks a question, but the terminal does not show the answer. Spaces around the answer stay, because they may belong
/// to a password.
pub fn secret(context: &mut Context<'_>, question: &str) -> Result<String, String> {
    let shown = HiddenInput::start();
    let answer = typed(context, question);
    if shown.is_some() {
        // The terminal did not show the user's line feed either.
        context.complain("");
    }
    answer
}
