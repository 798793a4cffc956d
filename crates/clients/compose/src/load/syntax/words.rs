//! Splits a command that is written as one string, as Docker Compose does. No shell runs it.

#[derive(Debug, PartialEq, Eq)]
pub struct Words {
    pub words: Vec<String>,
    /// The unquoted shell operator at which the command was cut off.
    pub operator: Option<char>,
}

/// Splits at white space outside of quotes.
///
/// # Errors
/// What is wrong with the command.
pub fn split(text: &str) -> Result<Words, &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    // The character that ends the `$(...)` or backquotes that we are in. They stay in one word.
    let mut substitution = None;
    let mut operator = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let literal = match (c, quote, substitution) {
            (_, Some(open), _) if c == open => {
                quote = None;
                continue;
            }
            ('\\', None | Some('"'), _) => match chars.next().ok_or("it ends with a backslash")? {
                'n' => '\n',
                't' => '\t',
                escaped => escaped,
            },
            (_, Some(_), _) => c,
            (_, None, Some(end)) => {
                substitution = substitution.filter(|_| c != end);
                c
            }
            ('"' | '\'', ..) => {
                quote = Some(c);
                word.get_or_insert_default();
                continue;
            }
            (' ' | '\t' | '\r' | '\n', ..) => {
                words.extend(word.take());
                continue;
            }
            ('`', ..) => *substitution.insert('`'),
            ('(', ..) if word.as_ref().is_some_and(|word| word.ends_with('$')) => {
                substitution = Some(')');
                c
            }
            ('(' | ')', ..) => return Err("it has a parenthesis outside of quotes"),
            (';' | '&' | '|' | '<' | '>', ..) => {
                // The `2` of `2>file` belongs to the operator.
                word.take_if(|word| c == '>' && word.starts_with(|c: char| c.is_ascii_digit()));
                operator = Some(c);
                break;
            }
            _ => c,
        };
        word.get_or_insert_default().push(literal);
    }
    if quote.or(substitution).is_some() {
        return Err("a quote or parenthesis is not closed");
    }
    words.extend(word);
    Ok(Words { words, operator })
}
