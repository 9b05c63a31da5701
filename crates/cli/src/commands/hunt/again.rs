//! Saves the recipe of `relive hunt --why`, and reports on a hunt with `--again`.

use super::HuntArgs;
use crate::{message, open, output};
use anyhow::{Context, Result, bail};
use relive_hunt::recipes::{Reach, Recipe};
use relive_hunt::{Failure, Summary};
use relive_json::hunt::Again;
use relive_store::RECIPE;
use relive_store::unpack::is_packed;
use std::path::Path;

/// Reads the recipe that `named` is, or that the trace of this name has.
pub(super) fn load(named: &Path, options: &HuntArgs) -> Result<Recipe> {
    let is_recipe = named.is_file() && !is_packed(named) || named.extension() == Some("json".as_ref());
    let path = if is_recipe { named.to_owned() } else { open::find(Some(named))?.join(RECIPE) };
    if !is_recipe && !path.exists() {
        bail!(
            "hunt again: {} has no recipe; make one with `relive hunt --why` on the build that fails, and give it enough --time",
            named.display()
        );
    }
    let recipe = Recipe::read(&path).with_context(|| format!("read recipe {}", path.display()))?;
    if recipe.needs_check && options.check.is_none() {
        bail!("hunt again: only a --check showed this failure, and a recipe holds no command; give the same --check");
    }
    Ok(recipe)
}

/// Whether a hunt without a failure has tested anything.
pub(super) fn has_reached(summary: &Summary) -> bool {
    !summary.places.is_empty() && summary.places.iter().all(Reach::is_reached)
}

fn old_rate(recipe: &Recipe) -> String {
    format!("the recipe made the old build fail in {} of {} runs", recipe.old_build.failed, recipe.old_build.runs)
}

pub(super) fn report_failure(recipe: &Recipe, failure: Failure, summary: &Summary) {
    if !summary.holds.is_empty() {
        message::say(format_args!("relive held threads of that run in {}", summary.holds.join(", and in ")));
    }
    let old = relive_timeline::printable(recipe.failure.clone());
    let how = if failure.describe() == old {
        format!("and that build {old} too")
    } else {
        format!("but that build {old}, so this may be another bug")
    };
    message::say(format_args!("{}, {how}", old_rate(recipe)));
}

pub(super) fn report_no_failure(recipe: &Recipe, summary: &Summary, seconds: f64) {
    message::say(old_rate(recipe));
    summary.places.iter().for_each(message::say);
    let aimed = output::counted(summary.aimed, "aimed run");
    let ordinary = output::counted(summary.passed.saturating_sub(summary.aimed), "ordinary run");
    message::say(format_args!("no failure in {aimed} and {ordinary} ({seconds:.1} s)"));
    if !has_reached(summary) {
        message::say(
            "can't tell whether the failure can still happen; check that the command runs the same test, or hunt \
             without --again",
        );
    }
}

pub(super) fn json<'a>(recipe: &'a Recipe, summary: &'a Summary) -> Again<'a> {
    Again {
        old_build: recipe.old_build,
        old_failure: &recipe.failure,
        aimed: summary.aimed,
        places: &summary.places,
        reached: has_reached(summary),
        holds: &summary.holds,
    }
}
