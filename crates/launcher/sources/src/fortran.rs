//! Finds the `omp atomic` and `omp flush` directives of a Fortran file, in free or fixed form.
//!
//! gfortran's columns do not follow the tokens, so an operation covers whole lines.

use super::operations::Operation;
use super::tokens::words;

/// A directive or a statement with its continuation lines, in lower case.
struct Statement {
    first: u32,
    last: u32,
    is_directive: bool,
    text: String,
}

impl Statement {
    fn is(&self, directive: &str) -> bool {
        self.is_directive && self.text.split_whitespace().collect::<String>().starts_with(directive)
    }
}

fn statements(lines: &[String]) -> Vec<Statement> {
    let mut all: Vec<Statement> = Vec::new();
    for (number, line) in (1..).zip(lines) {
        let line = line.to_ascii_lowercase();
        let directive = ["!$omp", "c$omp", "*$omp"].iter().find_map(|it| line.trim_start().strip_prefix(it));
        let text = directive.unwrap_or(&line).split('!').next().unwrap_or_default().trim();
        let is_fixed_comment = line.starts_with(['c', '*']) && !line.contains('=');
        if text.is_empty() || directive.is_none() && (is_fixed_comment || line.starts_with('#')) {
            continue;
        }
        let is_fixed_continuation = line.strip_prefix("     ").is_some_and(|rest| !rest.starts_with([' ', '0', '!']))
            && !text.starts_with(|first: char| first.is_ascii_alphabetic());
        match all.last_mut() {
            Some(last) if last.text.ends_with('&') || text.starts_with('&') || is_fixed_continuation => {
                last.last = number;
                last.text = format!("{} {text}", last.text);
            }
            _ => all.push(Statement {
                first: number,
                last: number,
                is_directive: directive.is_some(),
                text: text.to_owned(),
            }),
        }
    }
    all
}

/// The atomic operations of a file, and whether it has a `flush`.
pub(super) fn search(lines: &[String]) -> (Vec<Operation>, bool) {
    let all = statements(lines);
    let mut found = Vec::new();
    for (index, directive) in all.iter().enumerate().filter(|(_, it)| it.is("atomic")) {
        // The construct has one statement, unless the next directive is its end.
        let rest = &all[index + 1..];
        let end = rest.iter().find(|it| it.is_directive).filter(|it| it.is("endatomic")).or(rest.first());
        let clauses: Vec<&str> = words(&directive.text).collect();
        found.push(Operation::of_openmp((directive.first, 0), (end.unwrap_or(directive).last, u32::MAX), &clauses));
    }
    (found, all.iter().any(|it| it.is("flush")))
}

#[cfg(test)]
mod tests {
    use super::search;
    use crate::Moves;
    use crate::operations::at;

    /// A letter for each line: `r` and `w` for atomic moves, `u` for an update, in upper case if it orders.
    fn letters(text: &str) -> String {
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let (operations, _) = search(&lines);
        let letter = |line| match at(&operations, line, Some(7)) {
            None => '-',
            Some(found) => {
                let letter = match found.moves {
                    Moves::Loads => 'r',
                    Moves::Stores => 'w',
                    Moves::Neither | Moves::Perhaps => 'u',
                };
                if found.relaxed { letter } else { letter.to_ascii_uppercase() }
            }
        };
        (1..=lines.len() as u32).map(letter).collect()
    }

    #[test]
    fn a_directive_covers_its_statements() {
        assert_eq!(letters("a = 1\n  !$OMP ATOMIC WRITE\n! a = b\nx = &\n 1\ny = 2"), "-wwww-");
        assert_eq!(letters("!$omp atomic &\n!$omp& read seq_cst\nv = x\ny = 2"), "RRR-");
        assert_eq!(letters("!$omp atomic capture\nv = x\nx = x + 1\n!$omp end atomic\ny = 2"), "uuuu-");
        assert_eq!(letters("C$OMP ATOMIC\nC a comment\n      X = X +\n     1 Y\n      Z = 1"), "uuuu-");
        assert_eq!(letters("!$omp atomic\nx = x + 1\ny = 2\n!$omp atomic read\nv = x\n!$omp end atomic"), "uu-rrr");
        assert_eq!(letters("! !$omp atomic\nx = x + 1"), "--");
    }

    #[test]
    fn only_a_directive_is_a_flush() {
        let has_flush = |text: &str| search(&[text.to_owned()]).1;
        assert!(has_flush(" !$omp flush(x)") && !has_flush("flush(6)") && !has_flush("! omp flush"));
    }
}
