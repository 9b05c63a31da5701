//! Generates `docs/symbols.md` from the symbol table. A test checks that the file is up to date.

use crate::{Family, GROUPS, Group, TABLE, Treatment};
use core::fmt::{self, Display, Formatter};

const HEAD: &str = "\
# What is ordered, and what is not

This page is generated from the table in `crates/launcher/libc-table/src/table.rs`. To regenerate it after a change there, run

```
RELIVE_WRITE_DOCS=1 cargo test -p relive-libc-table
```

Each symbol of glibc and libstdc++ that synchronises threads has one treatment. A test looks through the libraries of \
the machine and fails if one of them exports a name that begins like a synchronisation symbol and is not here; another \
test compares the table with what the preloaded library exports. `relive doctor PROGRAM` says which of these symbols a \
program uses. The table covers glibc 2.34 to 2.43; the `__isoc23_*` functions exist from 2.38 on.

";

/// Displays as the Markdown text of `docs/symbols.md`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Document;

impl Display for Document {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(HEAD)?;
        f.write_str("| treatment | meaning | symbols |\n|---|---|---:|\n")?;
        for treatment in Treatment::ALL {
            let count = TABLE.iter().filter(|symbol| symbol.treatment == treatment).count();
            writeln!(f, "| {} | {} | {count} |", treatment.name(), meaning(treatment))?;
        }
        for treatment in Treatment::ALL {
            write!(f, "\n## {}\n\n| object | why | symbols |\n|---|---|---|\n", treatment.name())?;
            for family in Family::ALL {
                let wanted = |group: &&Group| group.treatment == treatment && group.family == family;
                for group in GROUPS.iter().filter(wanted) {
                    row(f, group)?;
                }
            }
        }
        Ok(())
    }
}

fn row(f: &mut Formatter<'_>, group: &Group) -> fmt::Result {
    write!(f, "| {} | {} |", group.family.name(), group.why)?;
    for name in group.names {
        write!(f, " `{name}`")?;
    }
    f.write_str(" |\n")
}

const fn meaning(treatment: Treatment) -> &'static str {
    match treatment {
        Treatment::Ordered => "recorded, and replayed in the recorded order",
        Treatment::Refused => "the program is stopped with a message, always or in the cases named",
        Treatment::Seen => "intercepted so that the runtime knows of the call; its row says why",
        Treatment::Counted => "a cancellation in the call is recorded; its result counts as an input",
        Treatment::PassThrough => "not intercepted: no thread can observe the order of such calls",
        Treatment::Unordered => "not ordered at the sync level; `relive doctor` reports it",
    }
}
