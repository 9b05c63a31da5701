//! Lays the two interleavings out side by side.

use super::{Comparison, Place, ROWS_MAX, Row};

/// What stands in place of the thread before a caller.
const FROM: &str = "from";

/// What follows a row's thread and location. The note on a source line is left out if there is no room for it.
fn step_text(row: &Row, room: usize) -> String {
    let variable = row.variable.as_deref();
    let note = match (&row.value, variable) {
        (Some(value), Some(variable)) => format!("{variable} is {value}"),
        (Some(value), None) => format!("reads {value}"),
        (None, Some(variable)) => format!("{} {variable}", row.action),
        (None, None) => row.action.trim_end_matches(" on").to_owned(),
    };
    match &row.place.source {
        // A thread that has not started yet has no line.
        None if let (true, Some(name)) = (row.is_switch, &row.given_name) => format!("--- {name} {} ---", row.action),
        _ if row.is_switch => format!("--- {} ---", row.action),
        Some(source) if row.action == "executes" => source.clone(),
        Some(source) if source.chars().count() + note.chars().count() + 4 <= room => format!("{source}  [{note}]"),
        Some(source) => source.clone(),
        None => note,
    }
}

/// The callers of a row that are news: the row before does not show them, and its line had others the last time.
/// A switch stays on one line.
fn new_callers(rows: &[Row], index: usize) -> Vec<&Place> {
    let row = &rows[index];
    let mut earlier = rows[..index].iter().rev().filter(|it| !it.is_switch);
    let same_line = earlier.clone().find(|it| it.place == row.place);
    let previous = earlier.next().filter(|it| it.logical_thread == row.logical_thread);
    let is_known =
        |place: &Place| previous.iter().chain(&same_line).any(|it| it.place == *place || it.callers.contains(place));
    row.callers.iter().filter(|place| !row.is_switch && !is_known(place)).collect()
}

fn column(title: &str, rows: &[Row], width: usize) -> Vec<String> {
    let thread = |row: &Row| row.logical_thread.trim_start_matches("thread ").to_owned();
    let threads = rows.iter().map(|row| thread(row).len()).max().unwrap_or(0);
    let locations = rows.iter().map(|row| row.place.location.chars().count()).max().unwrap_or(0);
    let mut cells = vec![format!("  {title}")];
    // The whole report should fit a screen.
    let mut spare_lines = ROWS_MAX[0].saturating_sub(rows.len());
    for (index, row) in rows.iter().enumerate() {
        let mark = if row.is_decisive { '>' } else { ' ' };
        let start = format!("{mark} {:threads$} {:locations$} ", thread(row), row.place.location);
        let text = step_text(row, width.saturating_sub(start.chars().count()));
        cells.push(start + &text);
        for Place { location, source, .. } in new_callers(rows, index).into_iter().take(spare_lines) {
            spare_lines -= 1;
            cells.push(format!("    {FROM:>threads$} {location} {}", source.as_deref().unwrap_or_default()));
        }
    }
    let fitted = |cell: String| {
        if cell.chars().count() <= width {
            cell
        } else {
            cell.chars().take(width.saturating_sub(1)).chain(['…']).collect()
        }
    };
    cells.into_iter().map(fitted).collect()
}

impl Comparison {
    /// The lines of the table, of at most `columns` characters.
    pub fn side_by_side(&self, columns: usize) -> Vec<String> {
        let room = columns.saturating_sub(" |".len()) / 2;
        let left = column("failing run", &self.failing, room);
        let right = column("passing run", &self.passing, room);
        let width = left.iter().map(|cell| cell.chars().count()).max().unwrap_or(0);
        let line = |index: usize| {
            let [left, right] = [&left, &right].map(|cells| cells.get(index).map_or("", String::as_str));
            format!("{left:width$} |{right}")
        };
        (0..left.len().max(right.len())).map(line).collect()
    }
}
