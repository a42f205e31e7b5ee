//! Summarizes and prints figures.

/// The value above that share of the values, or zero if there are none.
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    let at = (values.len() as f64 * share) as usize;
    values.get(at).or(values.last()).copied().unwrap_or(0.0)
}

pub fn median(values: &[f64]) -> f64 {
    quantile(values, 0.5)
}

/// Prints whether a target is met.
pub fn verdict(is_met: bool, target: &str) {
    println!("{:<8}{target}", if is_met { "met" } else { "MISSED" });
}

/// Prints a table in Markdown, with aligned columns. Each cell comes with its column's heading.
pub fn print_table<const N: usize>(rows: impl Iterator<Item = [(&'static str, String); N]>) {
    let rows = Vec::from_iter(rows);
    let Some(first) = rows.first() else { return };
    let mut lines = vec![first.each_ref().map(|(heading, _)| *heading), ["---"; N]];
    lines.extend(rows.iter().map(|row| row.each_ref().map(|it| &*it.1)));
    println!();
    for line in &lines {
        for (column, cell) in line.iter().enumerate() {
            let width = lines.iter().map(|it| it[column].len()).max().unwrap_or(0);
            print!("| {cell:>width$} ");
        }
        println!("|");
    }
}
